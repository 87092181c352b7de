/**
 * Refuses rules that send visitors to one of raft-nginx's own unix sockets, also through a symbolic
 * link. Such a backend would give visitors access to the agent. change-plan.ts collects the sockets
 * that a write names, and rule-writer.ts checks them on the leader.
 */
import { realpath } from 'node:fs/promises'
import type { CommonFields } from '../../model/rules/api-types.ts'
import type { RuleKind } from '../../model/rules/kind.ts'
import { badRule } from './validation.ts'

/** A unix socket that a rule names as a backend, with the kind and id of that rule. */
export interface NamedSocket {
  readonly kind: RuleKind
  readonly id: string
  readonly path: string
}

/** Returns the unix sockets among a rule's backends, which `RuleKind` calls `servers`. */
export function backendSockets(kind: RuleKind, id: string, rule: CommonFields): NamedSocket[] {
  return (kind.servers?.(rule) ?? [])
    .filter(backend => backend.startsWith('unix:/'))
    .map(backend => ({ kind, id, path: backend.slice('unix:'.length) }))
}

/**
 * Throws if one of the `named` sockets belongs to raft-nginx.
 * @param ownPaths raft-nginx's socket paths on the leader's host. A path with a further suffix,
 * such as `agent.sock.relay`, counts too
 * @throws BadRule
 */
export async function refuseOwnSockets(
  named: readonly NamedSocket[],
  ownPaths: readonly string[],
): Promise<void> {
  if (named.length === 0) return
  const withRealPath = async (path: string) => [path, await realpath(path).catch(() => path)]
  const ours = (await Promise.all(ownPaths.map(withRealPath))).flat()
  for (const { kind, id, path } of named) {
    const isOurs = (candidate: string) =>
      ours.some(ownPath => candidate === ownPath || candidate.startsWith(`${ownPath}.`))
    if ((await withRealPath(path)).some(isOurs))
      throw badRule(kind, id, `unix:${path} is a socket of raft-nginx itself`)
  }
}
