/**
 * Reports two problems with secrets for `raft-nginx status`, the web page and the alerts: a removed
 * voter may still have the CA's key, or a rotation (`raft-nginx rotate`) is running. Only the
 * leader reports them, since no other member knows what a step waits for.
 */

import type { Member } from '../../raft/configuration.ts'
import { everyKeyOf, type FormerVoter, formerVotersIn } from '../../store/peers/member-keys.ts'
import type { FeatureProblem } from '../../types/problems.ts'
import type { Item } from '../../types/rotation.ts'
import { type LedgerReader, rotationIn } from './ledger-lines.ts'
import { isRunning, partOf, type Rotation } from './plan.ts'

export const PROBLEM_NAMES = ['removed-voter', 'rotation'] as const

interface SecretsState {
  /** The records of the ledger, a small table that is replicated with Raft's configuration. */
  readonly lines: LedgerReader
  readonly members: readonly Pick<Member, 'id' | 'role'>[]
  /** Returns the fingerprints of the CAs that this node trusts. */
  readonly authorities: () => readonly string[]
  /** What the current step of the rotation waits for. */
  readonly waiting: readonly Item[]
}

export function secretsProblems(secrets: SecretsState): FeatureProblem[] {
  const rotation = rotationIn(secrets.lines)
  if (!isRunning(rotation)) return removedVoterProblems(secrets)

  // A rotation that is replacing the CA already deals with the removed voters.
  const others = partOf(rotation.step) === 'ca' ? [] : removedVoterProblems(secrets)
  return [...others, runningRotationProblem(rotation, secrets.waiting)]
}

/**
 * Reports removed voters that may still have the CA's key. A voter that has rejoined with its old
 * node key is the same host, and is not reported. That happens after the repair of a voter's log.
 */
function removedVoterProblems({ lines, members, authorities }: SecretsState): FeatureProblem[] {
  // The role `edge` means a replica, and `leaving` a voter that is being removed. `keys` are
  // the node keys that the voter had, and `everyKeyOf` returns those that the ledger has for it
  // now.
  const hasRejoined = ({ node, keys }: FormerVoter) =>
    members.some(({ id, role }) => id === node && role !== 'edge' && role !== 'leaving') &&
    everyKeyOf(lines, node).some(key => keys.includes(key))
  const notRejoined = formerVotersIn(lines).filter(voter => !hasRejoined(voter))

  // A former voter's `authorities` are the CAs whose key it may have kept.
  const trusted = notRejoined.length === 0 ? [] : authorities()
  const names = notRejoined
    .filter(voter => voter.authorities.some(ca => trusted.includes(ca)))
    .map(({ node }) => node)

  if (names.length === 0) return []
  const risk = `A removed voter may still have the key of the CA: ${[...new Set(names)].join(', ')}.`
  const remedy =
    'If it was stolen or broken into, run "sudo raft-nginx rotate --revoke". If you have purged it, "sudo raft-nginx rotate ca" is enough.'
  return [{ name: 'removed-voter', risk, remedy }]
}

function runningRotationProblem(
  { since, step }: Rotation,
  [first, ...rest]: readonly Item[],
): FeatureProblem {
  const more = rest.length > 0 ? `${rest.length} more, and for ` : ''
  const wait = first ? `, and waits for ${more}${first.what}: ${first.why}` : '.'
  const risk = `The rotation of secrets that began at ${new Date(since).toISOString()} is at the step ${step}${wait}`
  const remedy = '"raft-nginx rotate status" says what is left.'
  return { name: 'rotation', risk: risk.replace(/\p{Cc}+/gu, ' '), remedy }
}
