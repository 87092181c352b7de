/** The choice of generated changes, and what their results say about stages. Pure. */
import { Prng } from '../../../agent/src/lib/pure/prng.ts'
import { allMutations, type Mutation } from './mutations.ts'
import type { Result } from './trial.ts'

const TARGETS = { stoppedShare: 0.95, outageSeconds: 15, withdrawnShare: 0.01 } as const

/** All of them, in an order that the seed decides. Releases come first: most do harm, and the rest of a batch waits for each withdrawal. */
export function shuffledMutations(seed: number): Mutation[] {
  const random = new Prng(seed)
  return allMutations()
    .map(mutation => ({ mutation, lot: random.next() }))
    .sort((a, b) => Number(!a.mutation.release) - Number(!b.mutation.release) || a.lot - b.lot)
    .map(({ mutation }) => mutation)
}

/**
 * - invalid: it was not tried.
 * - foreseen: it has reached no gateway, so the client cannot tell whether it would have done harm.
 * - intended: it has kept visitors out, as it says.
 * - unservable: the gateway says that it lacks something for the change, such as HTTP/3.
 * - idle: no page has worked before it, so it has lacked the traffic that the targets are for.
 */
export type Kind =
  | 'caught'
  | 'MISSED'
  | 'intended'
  | 'passed'
  | 'WITHDRAWN'
  | 'unservable'
  | 'idle'
  | 'foreseen'
  | 'invalid'

export function kindOf({ end, harm, reason, isDeliberate, wasServing }: Result): Kind {
  if (end === 'invalid' || end === 'foreseen') return end
  if (harm !== null && end === 'stopped') return 'caught'
  if (harm !== null) return isDeliberate && harm.outageSeconds === null ? 'intended' : 'MISSED'
  if (end === 'completed') return 'passed'
  if (!wasServing && reason.startsWith('too little traffic')) return 'idle'
  return /it (?:cannot serve|serves only a part of) /.test(reason) ? 'unservable' : 'WITHDRAWN'
}

export function resultText(result: Result): string {
  const { label, harm, reason, wasServing, end } = result
  const outage = harm?.outageSeconds ?? null
  const extent = outage === null ? 'harm' : `total outage for ${outage.toFixed(1)} s`
  const seen = harm && `${extent}: ${harm.failures} failures, such as ${harm.example}`
  const remark = wasServing || end === 'invalid' ? '' : ' (no page has worked before)'
  return [`${kindOf(result).padEnd(10)} ${label}${remark}`, seen, reason]
    .filter(Boolean)
    .join('\n           ')
}

export function scoreOf(results: readonly Result[]): { holds: boolean; lines: string[] } {
  const among = (...kinds: Kind[]): Result[] => results.filter(each => kinds.includes(kindOf(each)))
  const count = (...kinds: Kind[]): number => among(...kinds).length
  const harmful = count('caught', 'MISSED')
  const harmless = among('passed', 'WITHDRAWN')
  const outages = results.flatMap(({ harm }) => harm?.outageSeconds ?? [])
  const stopped = among('caught').flatMap(({ harm }) => harm?.outageSeconds ?? [])
  const quick = stopped.filter(seconds => seconds <= TARGETS.outageSeconds).length
  return {
    holds:
      count('caught') >= TARGETS.stoppedShare * harmful &&
      quick === outages.length &&
      count('WITHDRAWN') <= TARGETS.withdrawnShare * harmless.length,
    lines: [
      `${count('caught')} of ${harmful} harmful changes were stopped at the first stage; ${count('intended')} more have kept visitors out as they say, and passed`,
      `${quick} of ${outages.length} total outages were stopped within ${TARGETS.outageSeconds} s; ${outages.length - stopped.length} were not stopped, and the slowest stop took ${Math.max(0, ...stopped).toFixed(1)} s`,
      `${count('WITHDRAWN')} of ${harmless.length} harmless changes were withdrawn or held; ${harmless.filter(each => each.wasServing).length} of the ${harmless.length} were to a site that worked`,
      `not counted: ${count('foreseen')} withdrawn before any gateway got them, ${count('unservable')} that the gateway cannot serve in full, ${count('idle')} without traffic, ${count('invalid')} invalid`,
    ],
  }
}
