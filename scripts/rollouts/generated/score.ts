/** The choice of generated changes, and what their results say about stages. Pure. */
import { Prng } from '../../../agent/src/lib/prng.ts'
import { allMutations, type Mutation } from './mutations.ts'
import type { Result } from './trial.ts'

const TARGETS = { stoppedShare: 0.95, outageSeconds: 15, withdrawnShare: 0.01 } as const

/** All of them, in an order that the seed decides. */
export function shuffledMutations(seed: number): Mutation[] {
  const random = new Prng(seed)
  return allMutations()
    .map(mutation => ({ mutation, lot: random.next() }))
    .sort((a, b) => a.lot - b.lot)
    .map(({ mutation }) => mutation)
}

/** invalid: it was not tried. unservable: the gateway says that it lacks something for the change, such as HTTP/3. */
export type Kind = 'caught' | 'MISSED' | 'passed' | 'WITHDRAWN' | 'unservable' | 'invalid'

export function kindOf({ end, harm, reason }: Result): Kind {
  if (end === 'invalid') return end
  if (harm !== null) return end === 'stopped' ? 'caught' : 'MISSED'
  if (end === 'completed') return 'passed'
  return /it (?:cannot serve|serves only a part of) /.test(reason) ? 'unservable' : 'WITHDRAWN'
}

export function resultText(result: Result): string {
  const { label, harm, reason } = result
  const extent = harm?.isTotal ? 'total outage' : 'harm'
  const seen = harm && `${extent} for ${harm.seconds.toFixed(1)} s, such as ${harm.example}`
  return [`${kindOf(result).padEnd(10)} ${label}`, seen, reason]
    .filter(Boolean)
    .join('\n           ')
}

export function scoreOf(results: readonly Result[]): { holds: boolean; lines: string[] } {
  const count = (...kinds: Kind[]): number =>
    results.filter(each => kinds.includes(kindOf(each))).length
  const harmful = count('caught', 'MISSED')
  const harmless = count('passed', 'WITHDRAWN')
  const outages = results.flatMap(each =>
    each.harm?.isTotal && kindOf(each) === 'caught' ? each.harm.seconds : [],
  )
  const quick = outages.filter(seconds => seconds <= TARGETS.outageSeconds).length
  const missedOutages = results.filter(each => each.harm?.isTotal && kindOf(each) === 'MISSED')
  return {
    holds:
      count('caught') >= TARGETS.stoppedShare * harmful &&
      quick === outages.length &&
      count('WITHDRAWN') <= TARGETS.withdrawnShare * harmless,
    lines: [
      `${count('caught')} of ${harmful} harmful changes were stopped at the first stage; ${missedOutages.length} of the others failed all requests`,
      `${quick} of the ${outages.length} total outages that were stopped ended within ${TARGETS.outageSeconds} s; the longest took ${Math.max(0, ...outages).toFixed(1)} s`,
      `${count('WITHDRAWN')} of ${harmless} harmless changes were withdrawn or held`,
      `${count('unservable')} harmless ones were withdrawn because the gateway cannot serve them in full; ${count('invalid')} were invalid`,
    ],
  }
}
