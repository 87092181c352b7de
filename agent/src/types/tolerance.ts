/** How many failures a cluster survives. The page uses it too. */
import { countOf } from '../lib/pure/format.ts'

export interface VoterState {
  readonly id: string
  /** null: its agent does not answer */
  readonly status: { readonly ready: boolean } | null
}

export interface Tolerance {
  /** How many more voters may fail before writes stop. Null: they have stopped. */
  readonly failures: number | null
  /** Such as `survives 1 failure`. */
  readonly text: string
  /** What to do; empty while the cluster survives a failure. Commands are in double quotes. */
  readonly remedy: string
}

const TOKEN = '"sudo raft-nginx join-token --voter"'
const STOPS = 'sites are still served, but nothing can be changed'

/** How many of `working` voters may fail; negative if they are no majority of `voters`. */
export function spareOf(voters: number, working: number): number {
  return working - Math.floor(voters / 2) - 1
}

export function toleranceOf(voters: readonly VoterState[], hasLeader: boolean): Tolerance {
  const silent = voters.filter(({ status }) => status === null).map(({ id }) => id)
  if (!hasLeader) {
    const hasMajority = spareOf(voters.length, voters.length - silent.length) >= 0
    const remedy = hasMajority || silent.length === 0 ? '' : withoutMajority(silent)
    return { failures: null, text: 'takes no writes', remedy }
  }
  const missing = voters.filter(({ status }) => !status?.ready).map(({ id }) => id)
  // A leader has a majority, even if the one who asks does not reach it.
  const failures = Math.max(0, spareOf(voters.length, voters.length - missing.length))
  if (failures === 0)
    return { failures, text: 'survives no failure', remedy: withoutSpare(voters.length, missing) }
  return { failures, text: `survives ${countOf(failures, 'failure')}`, remedy: '' }
}

function withoutMajority(silent: readonly string[]): string {
  const names = silent.join(', ')
  return `Without a majority ${STOPS}. Start ${names}. If that is not possible, run "sudo raft-nginx takeover --preview" on a voter that is left.`
}

function withoutSpare(voters: number, missing: readonly string[]): string {
  if (voters === 1)
    return `This is the only voter. Add two: run ${TOKEN} for each, then run the command that it prints on the new host.`
  if (voters === 2)
    return `If either voter fails, ${STOPS}. Add a third on any small host: run ${TOKEN} here, then run the command that it prints on that host, with --without-nginx.`
  return `If one more voter fails, ${STOPS}. Bring back ${missing.join(', ')}; a voter that is lost for good needs "raft-nginx members remove" and a new host.`
}
