/** Which buffered rows a command or a query needs in the table. */

import { latin1 } from '../../../lib/os/buffers.ts'
import { unreachable } from '../../../lib/pure/assert.ts'
import type { Expiry, KvCommand } from '../../api/kv/command.ts'
import type { KvQuery } from '../../api/kv/query.ts'
import type { Operation } from '../../api/kv/transaction.ts'
import type { WriteBuffer } from './write-buffer.ts'

const NO_PREFIXES: readonly Uint8Array[] = []
const ALL_KEYS: readonly Uint8Array[] = [new Uint8Array(0)]

/**
 * Flushes the rows that a command uses or changes. Must be called before the command runs: a
 * transaction that fails is rolled back to its savepoint, and rows flushed after the savepoint
 * would be lost.
 */
export function flushBeforeCommand(command: KvCommand, buffer: WriteBuffer): void {
  switch (command.kind) {
    case 'set':
      for (const { key } of command.pairs) buffer.flushKey(key)
      break
    case 'delete':
      buffer.flushKey(command.key)
      break
    case 'transaction':
      for (const one of command.operations) {
        if (hasPrefix(one)) buffer.flushPrefix(one.key)
        else buffer.flushKey(one.key)
      }
      break
    case 'create-session':
    case 'renew-session':
    case 'trim-versions':
    case 'roll-back':
      break
    case 'keep-versions':
      // From then on these keys bypass the buffer.
      buffer.flushPrefix(command.prefix)
      break
    case 'destroy-session':
      buffer.flushHeldBy(new Set([command.id]))
      break
    case 'expire':
      flushExpiring(command.expiries, buffer)
      break
    default:
      unreachable(command)
  }
}

/** Hundreds of sessions can expire at once, so the buffer is searched once for all of them. */
function flushExpiring(expiries: readonly Expiry[], buffer: WriteBuffer): void {
  const sessions = new Set<string>()
  for (const { kind, id } of expiries) {
    if (kind === 'key') buffer.flushKey(id)
    else if (kind === 'session') sessions.add(latin1(id))
  }
  if (sessions.size > 0) buffer.flushHeldBy(sessions)
}

/** The prefixes whose rows a query reads from the table. Queries of single keys find them in the buffer. */
export function prefixesReadBy(query: KvQuery): readonly Uint8Array[] {
  switch (query.kind) {
    case 'get':
    case 'sessions':
    case 'versioned-prefixes':
    case 'versions':
    case 'key-changes':
    case 'past':
    case 'rollback-plan':
      return NO_PREFIXES
    case 'rows':
      return query.scope.kind === 'key' ? NO_PREFIXES : [query.scope.bytes]
    case 'keys':
      return [query.prefix]
    case 'transaction':
      return query.operations.filter(hasPrefix).map(({ key }) => key)
    case 'page':
      return query.prefix ? [query.prefix] : ALL_KEYS
    case 'lifetimes':
      return ALL_KEYS
    default:
      return unreachable(query)
  }
}

export function hasPrefix({ verb }: Operation): boolean {
  return verb === 'delete-tree' || verb === 'get-tree'
}
