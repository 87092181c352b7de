import { useEffect } from 'preact/hooks'
import type { RolloutList } from '../../src/sites/model/stages/api-types.ts'
import { getJson } from '../lib/api.ts'
import { usePolled } from '../lib/polling.ts'
import { Store } from '../lib/store.ts'

const EVERY_MS = 1_000

/** Null until it is known. `isOld`: the last request has failed. */
export const rolloutsNow = new Store<(RolloutList & { readonly isOld: boolean }) | null>(null)

/** Keeps `rolloutsNow` current while it is rendered. */
export function FollowRollouts(): null {
  const { data, error } = usePolled(
    'rollouts',
    signal => getJson<RolloutList>('/v1/rollouts', signal),
    EVERY_MS,
  )
  useEffect(() => rolloutsNow.set(data && { ...data, isOld: error !== null }), [data, error])
  useEffect(() => () => rolloutsNow.set(null), [])
  return null
}
