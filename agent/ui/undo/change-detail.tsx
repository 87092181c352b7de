/** One change: who, when and why, its difference, and the ways back. */
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { withQuery } from '../../src/sdk/client/encoding.ts'
import { authorText } from '../../src/types/change-words.ts'
import type { Change, Difference } from '../../src/types/changes.ts'
import { formatNumber, formatTime } from '../lib/format.ts'
import { linkTo } from '../lib/location.ts'
import { useJson } from '../lib/polling.ts'
import { useRights } from '../lib/rights.ts'
import { ask, attempt } from '../parts/actions.tsx'
import { Button, Card, Command, Pager, Progress } from '../parts/basics.tsx'
import { Objects } from './objects.tsx'
import { askToUndo, RollbackForm } from './reverting.tsx'

const PAGE_SIZE = 100
/** A change stays as it is; only what has changed since grows. */
const EVERY_MS = 10_000

export function ChangeDetail({ number }: { readonly number: number }): JSX.Element {
  const [isSince, setSince] = useState(false)
  const polled = useJson<Difference>(`/v1/changes/diff?change=${number}&limit=1`, EVERY_MS)
  const change = polled.data?.change
  const tools = useRights().isAdmin && change && (
    <>
      <Button onClick={() => ask(<RollbackForm to={String(number)} />)}>Roll back to this</Button>
      <Button onClick={() => attempt(askToUndo(number))}>Undo this change</Button>
    </>
  )
  return (
    <Card title={`Change ${number}`} tools={tools}>
      <Progress of={polled} />
      {change && (
        <div class="stack padded">
          <Facts change={change} />
          <div class="row tight">
            <Button kind="quiet" pressed={!isSince} onClick={() => setSince(false)}>
              What it changed
            </Button>
            <Button kind="quiet" pressed={isSince} onClick={() => setSince(true)}>
              What has changed since
            </Button>
          </div>
          <PagedDifference key={isSince} of={isSince ? { since: number } : { change: number }} />
          <Command line={`raft-nginx ${isSince ? 'diff --since' : 'diff'} ${number}`} />
        </div>
      )}
    </Card>
  )
}

function changeLink(number: number): JSX.Element {
  return <a href={linkTo('history', { change: String(number) })}>change {number}</a>
}

function Facts({ change }: { readonly change: Change }): JSX.Element {
  const { time, author, claimed, via, message, undoes, rollsBackTo } = change
  return (
    <dl>
      <dt>What</dt>
      <dd>{change.summary}</dd>
      <dt>Who</dt>
      <dd>
        {authorText(author)}
        {author.kind === 'token' && author.host && (
          <span class="muted"> at {author.address ?? author.host}</span>
        )}
        {(claimed || via) && (
          <small>
            Not verified: {[claimed, via && `through ${via}`].filter(Boolean).join(', ')}
          </small>
        )}
      </dd>
      <dt>When</dt>
      <dd>{formatTime(time)}</dd>
      <dt>Why</dt>
      <dd>
        {message ?? <span class="muted">no message</span>}
        {undoes !== undefined && <p>It undoes {changeLink(undoes)}.</p>}
        {rollsBackTo !== undefined && (
          <p>It rolls back to {rollsBackTo > 0 ? changeLink(rollsBackTo) : 'the beginning'}.</p>
        )}
      </dd>
    </dl>
  )
}

function PagedDifference({ of }: { readonly of: Readonly<Record<string, number>> }): JSX.Element {
  const [offset, setOffset] = useState(0)
  const polled = useJson<Difference>(
    withQuery('/v1/changes/diff', { ...of, offset, limit: PAGE_SIZE }),
    EVERY_MS,
  )
  const { data } = polled
  if (data === null) return <Progress of={polled} />
  const end = Math.min(data.total, offset + PAGE_SIZE)
  return (
    <div class="stack">
      <Progress of={polled} />
      <Objects key={offset} {...data} />
      <Pager
        onPrevious={offset > 0 ? () => setOffset(offset - PAGE_SIZE) : null}
        onNext={end < data.total ? () => setOffset(end) : null}
      >
        {formatNumber(offset + 1)}–{formatNumber(end)} of {formatNumber(data.total)}
      </Pager>
    </div>
  )
}
