/**
 * Refuses rules that send visitors to one of raft-nginx's own sockets, also through a symbolic
 * link.
 */
import { realpath } from 'node:fs/promises'
import type { CommonFields } from '../../model/rules/api-types.ts'
import type { RuleKind } from '../../model/rules/kind.ts'
import { badRule } from './validation.ts'

export interface NamedSocket {
  readonly kind: RuleKind
  readonly id: string
  readonly path: string
}

export function socketsOf(kind: RuleKind, id: string, rule: CommonFields): NamedSocket[] {
  return (kind.servers?.(rule) ?? [])
    .filter(server => server.startsWith('unix:/'))
    .map(server => ({ kind, id, path: server.slice('unix:'.length) }))
}

/**
 * @param own the socket paths on the leader's host; such a path with a suffix counts too
 * @throws BadRule
 */
export async function refuseOwnSockets(
  named: readonly NamedSocket[],
  own: readonly string[],
): Promise<void> {
  if (named.length === 0) return
  const spellingsOf = async (path: string) => [path, await realpath(path).catch(() => path)]
  const ours = (await Promise.all(own.map(spellingsOf))).flat()
  for (const { kind, id, path } of named) {
    const isOurs = (each: string) => ours.some(one => each === one || each.startsWith(`${one}.`))
    if ((await spellingsOf(path)).some(isOurs))
      throw badRule(kind, id, `unix:${path} is a socket of raft-nginx itself`)
  }
}
