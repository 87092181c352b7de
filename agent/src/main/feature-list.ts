/** What the store's and the site manager's lists of features have in common. */

import { type Feature, mount } from '../platform/feature.ts'
import type { MountedFeature } from '../platform/http/exchange.ts'
import { refuse } from '../platform/http/reply.ts'

type AnyFeature = Pick<Feature<never, never, never>, 'routes'> & {
  readonly start?: (...args: never) => unknown
}

/** By the name of a feature, what its `start` returns. Null or missing: the feature is off. */
export type ServicesOf<Features extends Record<string, AnyFeature>> = {
  readonly [Name in keyof Features]?: Awaited<ReturnType<NonNullable<Features[Name]['start']>>>
}

const ON_AN_EDGE = refuse(409, 'ON_AN_EDGE', 'this node is an edge: run the command on a voter')

/** @param leftOut the features that this node does not start, because it is an edge */
export function starterOf<Host>(host: Host, leftOut: readonly object[]) {
  return async <Service, Needs>(feature: Feature<Service, Needs, Host>, needs: Needs) =>
    leftOut.includes(feature) ? null : ((await feature.start?.(host, needs)) ?? null)
}

/** @param leftOut their routes say that this node is an edge */
export function mountAll<Features extends Record<string, AnyFeature>>(
  features: Features,
  services: ServicesOf<Features>,
  leftOut: readonly object[],
): MountedFeature[] {
  return Object.entries(features).map(([name, feature]) => {
    const here = leftOut.includes(feature) ? { ...feature, off: ON_AN_EDGE } : feature
    return mount(here as Feature<unknown, never, never>, services[name] ?? null)
  })
}
