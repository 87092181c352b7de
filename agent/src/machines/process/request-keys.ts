/** Chooses the keys under which the results of a request are stored. No I/O. */
import { hash } from 'node:crypto'
import { CommandKeys } from '../../sdk/machine/contract/command-keys.ts'
import type { PassedRequest } from '../shared/protocol.ts'

/** A key of this length has room for 128 random bits, so no other visitor has it by chance. */
const LONG_KEY_CHARS = 22

/** @param author null for a request that is bound to no token */
export function hashSuffixOf(author: string | null): string {
  return `\0${author ?? ''}`
}

/**
 * The agent has combined a visitor's key with their user, `Authorization` or address. The last two may change between attempts, so
 * a long key stands alone. The hash of the credentials still keeps the result from anybody else.
 * @param isUpgraded whether every later leader looks for such a key
 */
export function keysOf(request: PassedRequest, isUpgraded: () => boolean): CommandKeys | null {
  const { idempotencyKey, author, caller, headers } = request
  if (idempotencyKey === null) return null
  const keys = new CommandKeys(idempotencyKey, hashSuffixOf(author))
  if (!caller?.site || caller.user !== null) return keys
  const name = headers.findIndex((text, at) => at % 2 === 0 && text === 'idempotency-key')
  const given = name < 0 ? '' : (headers[name + 1] ?? '')
  if (given.length >= LONG_KEY_CHARS)
    keys.prefer(hash('sha256', JSON.stringify([given]), 'base64url'), isUpgraded)
  return keys
}
