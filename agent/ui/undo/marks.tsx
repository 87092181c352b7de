/** The changes that may have touched a site, for its curves. */
import type { JSX } from 'preact'
import { withQuery } from '../../src/sdk/client/encoding.ts'
import type { Rollout } from '../../src/sites/model/stages/api-types.ts'
import { withdrawalText } from '../../src/sites/model/stages/words.ts'
import { authorText, totalOf } from '../../src/types/change-words.ts'
import type { Change, ChangeList } from '../../src/types/changes.ts'
import { getJson } from '../lib/api.ts'
import { formatTime } from '../lib/format.ts'
import { linkTo } from '../lib/location.ts'
import { usePolled } from '../lib/polling.ts'
import { useRights } from '../lib/rights.ts'
import { useStore } from '../lib/store.ts'
import { rolloutsNow } from '../stages/following.ts'
import type { ChartMark } from '../status/chart.tsx'

const ASKED = 200
const LISTED = 4
const EVERY_MS = 5_000
/** No visitor notices a change of these kinds. */
const UNNOTICED = ['token', 'acl', 'join-token', 'key-versions', 'keys']

export interface Subject {
  readonly site: string
  readonly pools: readonly string[]
}

/** Rules such as a ban or a redirect may touch any site. */
function mayTouch(
  { counts, objects }: Pick<Change, 'counts' | 'objects'>,
  { site, pools }: Subject,
): boolean {
  // The entry of a large change names only some of its objects.
  if (totalOf(counts) > objects.length) return true
  return objects.some(({ kind, id }) => {
    if (kind === 'site') return id === site
    return kind === 'pool' || kind === 'canary' ? pools.includes(id) : !UNNOTICED.includes(kind)
  })
}

/** The entry of a withdrawn rollout names no objects, so the rollout's own record says which sites it has touched. */
function isWithdrawalFor(change: Change, rollouts: readonly Rollout[], subject: Subject): boolean {
  const rollout = rollouts.find(
    each => each.state === 'withdrawn' && change.summary === withdrawalText(each),
  )
  if (rollout === undefined) return false
  const { sites, pools } = rollout
  if (sites === null) return true
  return sites.includes(subject.site) || subject.pools.some(pool => pools?.includes(pool))
}

interface Marked {
  /** the oldest first */
  readonly marks: readonly ChartMark[]
  readonly legend: JSX.Element | null
}

/** @param from Unix ms */
export function useChangeMarks(subject: Subject, from: number): Marked {
  const { seesFleet } = useRights()
  // By the minute, so that the list is not asked for with each step of the curves.
  const since = new Date(from - (from % 60_000)).toISOString()
  const path = withQuery('/v1/changes', { since, limit: ASKED })
  const { data } = usePolled(
    path,
    async signal => (seesFleet ? getJson<ChangeList>(path, signal) : null),
    EVERY_MS,
  )
  const rollouts = useStore(rolloutsNow)?.rollouts ?? []
  const changes = (data?.changes ?? []).filter(
    change =>
      Date.parse(change.time) >= from &&
      (mayTouch(change, subject) || isWithdrawalFor(change, rollouts, subject)),
  )
  const marks = changes.toReversed().map(
    ({ number, time, summary }): ChartMark => ({
      kind: 'change',
      at: Date.parse(time),
      text: `${number}. ${summary}`,
    }),
  )
  const isCut = data?.next !== undefined
  if (changes.length === 0 && !isCut) return { marks, legend: null }
  const legend = (
    <ul class="footnote marks" aria-label="Changes in this time">
      {changes.slice(0, LISTED).map(({ number, time, summary, author, message }) => (
        <li key={number} class="mark change">
          {formatTime(time)} <a href={linkTo('history', { change: String(number) })}>{summary}</a> ·{' '}
          {authorText(author)}
          {message && ` · ${message}`}
        </li>
      ))}
      {(changes.length > LISTED || isCut) && (
        <li>
          <a href={linkTo('history')}>Earlier changes</a>
          {isCut && `: only those among the newest ${ASKED} are marked`}
        </li>
      )}
    </ul>
  )
  return { marks, legend }
}
