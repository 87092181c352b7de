/** Which loads are measured on which targets, in which order. */

import { serves, type Target, twinsOf } from '../servers/cluster.ts'
import { comparedAs, LOAD_SPECS, type LoadName } from './loads.ts'
import type { Options } from './options.ts'
import { SELECTIONS } from './selections.ts'

/** One combination that is measured. */
export interface Point {
  readonly load: LoadName
  readonly concurrency: number
  readonly target: Target
}

/**
 * Measurements that are compared with each other. They run one after the other, so that a slow
 * minute of the host affects all of them.
 */
export type Group = readonly Point[]

export function groupsOf(options: Options, targets: readonly Target[]): Group[] {
  const wanted =
    (options.selection && SELECTIONS[options.selection])?.map(one => ({
      ...one,
      concurrency: one.concurrency.filter(each => options.concurrency.includes(each)),
      targets: one.targets
        .flatMap(each => [each, ...twinsOf(each)])
        .filter(each => targets.includes(each)),
    })) ?? options.loads.map(load => ({ load, concurrency: options.concurrency, targets }))
  const groups = new Map<string, Point[]>()
  for (const { load, concurrency, targets } of wanted) {
    if (!options.loads.includes(load)) continue
    if (load === 'writes-spread' && options.stored < (LOAD_SPECS[load].keys ?? 0)) continue
    for (const each of concurrency) {
      const points = targets
        .filter(target => serves(target, load))
        .map(target => ({ load, concurrency: each, target }))
      const name = `${comparedAs(load)}/${each}`
      groups.set(name, [...(groups.get(name) ?? []), ...points])
    }
  }
  return [...groups.values()]
}

/**
 * All measurements of one repetition. Within each group, a different target goes first each time. Every other repetition goes
 * backwards, so that a target does not always follow the same one, whose servers may still be busy.
 */
export function pointsOf(groups: readonly Group[], repetition: number): Point[] {
  return groups.flatMap((group, at) => {
    const step = repetition % 2 === 0 ? 1 : -1
    const first = repetition + at
    return group.flatMap((_, place) => group.at((first + step * place) % group.length) ?? [])
  })
}
