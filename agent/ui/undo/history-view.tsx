/** Who has changed what, when and why: a list beside the chosen change. The filters are kept in the URL. */
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { withQuery } from '../../src/sdk/client/encoding.ts'
import { authorText, titleOf } from '../../src/types/change-words.ts'
import type { ChangeList } from '../../src/types/changes.ts'
import { formatNumber, formatTime } from '../lib/format.ts'
import { linkTo, place, replacePlace } from '../lib/location.ts'
import { useJson } from '../lib/polling.ts'
import { useRights } from '../lib/rights.ts'
import { useStore } from '../lib/store.ts'
import { ask } from '../parts/actions.tsx'
import { Button, Empty, Heading, Pager, Progress, Search } from '../parts/basics.tsx'
import { Rollouts } from '../stages/rollout-card.tsx'
import { ChangeDetail } from './change-detail.tsx'
import { RollbackForm } from './reverting.tsx'

const PAGE_SIZE = 50
const KINDS =
  'site pool canary deny allow limit redirect header maintenance purge proxy gateway group certificate token member nginx-file keys'.split(
    ' ',
  )
const FILTERS = ['id', 'kind', 'author', 'automatic'] as const

type Filter = Readonly<Record<(typeof FILTERS)[number], string>>

export function HistoryView(): JSX.Element {
  const { query } = useStore(place)
  const filter = Object.fromEntries(FILTERS.map(name => [name, query.get(name) ?? ''])) as Filter
  return (
    <>
      <Heading title="History" summary="Who has changed what, when and why">
        {useRights().isAdmin && (
          <Button onClick={() => ask(<RollbackForm to="" />)}>Roll back</Button>
        )}
      </Heading>
      <Rollouts />
      <Changes filter={filter} chosen={Number(query.get('change')) || null} />
    </>
  )
}

function Changes({
  filter,
  chosen,
}: {
  readonly filter: Filter
  readonly chosen: number | null
}): JSX.Element {
  const id = JSON.stringify(filter)
  /** `before` of each page after the first, up to the one that is shown */
  const [paging, setPaging] = useState({ id, starts: [] as number[] })
  const starts = paging.id === id ? paging.starts : []
  const given = Object.entries(filter).filter(([, value]) => value.trim() !== '')
  const polled = useJson<ChangeList>(
    withQuery('/v1/changes', {
      ...Object.fromEntries(given.map(([name, value]) => [name, value.trim()])),
      limit: PAGE_SIZE,
      before: starts.at(-1),
    }),
  )
  if (polled.data === null) return <Progress of={polled} />
  const { changes, next, automatic } = polled.data
  const shown = chosen ?? changes[0]?.number
  const turn = (to: number[]) => (): void => setPaging({ id, starts: to })
  return (
    <>
      <Progress of={polled} />
      <div class={chosen === null ? 'split history' : 'split history has-detail'}>
        <section class="card" aria-label="Changes">
          <Filters filter={filter} automatic={automatic} />
          {changes.length === 0 && (
            <Empty
              title={given.length > 0 ? 'No change matches' : 'No changes yet'}
              commands={['raft-nginx log']}
            />
          )}
          <ul class="tree revisions" key={starts.length}>
            {changes.map(change => (
              <li key={change.number}>
                <a
                  class="entry"
                  href={linkTo('history', { ...filter, change: String(change.number) })}
                  aria-current={change.number === shown}
                >
                  <span class="clipped">
                    {change.number}. {titleOf(change)}
                  </span>
                  {change.message && <q class="clipped">{change.message}</q>}
                  <small>
                    {formatTime(change.time)} · {authorText(change.author)}
                  </small>
                </a>
              </li>
            ))}
          </ul>
          <Pager
            onPrevious={starts.length > 0 ? turn(starts.slice(0, -1)) : null}
            onNext={next === undefined ? null : turn([...starts, next])}
          >
            {changes[0]?.number} to {changes.at(-1)?.number}
          </Pager>
        </section>
        {shown !== undefined && (
          <div class="stack detail">
            <a class="back" href={linkTo('history', filter)}>
              ← All changes
            </a>
            <ChangeDetail key={shown} number={shown} />
          </div>
        )}
      </div>
    </>
  )
}

function Filters({
  filter,
  automatic,
}: {
  readonly filter: Filter
  readonly automatic: number
}): JSX.Element {
  const set = (name: keyof Filter, value: string): void =>
    replacePlace(linkTo('history', { ...filter, [name]: value }))
  return (
    <header class="filters">
      <Search label="Name of a site or rule" value={filter.id} onInput={text => set('id', text)} />
      <select aria-label="Kind" onChange={event => set('kind', event.currentTarget.value)}>
        {[...new Set(['', ...KINDS, filter.kind])].map(kind => (
          <option key={kind} value={kind} selected={kind === filter.kind}>
            {kind || 'All kinds'}
          </option>
        ))}
      </select>
      <input
        aria-label="Author"
        placeholder="Author"
        spellcheck={false}
        autocapitalize="off"
        value={filter.author}
        onInput={event => set('author', event.currentTarget.value)}
      />
      {automatic > 0 && (
        <label class="row muted">
          <input
            type="checkbox"
            checked={filter.automatic !== ''}
            onChange={event => set('automatic', event.currentTarget.checked ? '1' : '')}
          />
          With {formatNumber(automatic)} automatic, such as bans
        </label>
      )}
    </header>
  )
}
