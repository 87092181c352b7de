/** The errors and `console` lines of a state machine from all nodes, as they come. The newest is at the top. */
import type { JSX } from 'preact'
import { useMemo, useState } from 'preact/hooks'
import { withQuery } from '../../src/sdk/client/encoding.ts'
import { LogPosition } from '../../src/types/log-position.ts'
import type { LogLine, MachineLogs } from '../../src/types/machine-logs.ts'
import { getJson } from '../lib/api.ts'
import { commandLine, formatTime, plural } from '../lib/format.ts'
import { usePolled } from '../lib/polling.ts'
import { Button, Empty, Notice, Progress } from '../parts/basics.tsx'
import { usePages } from '../parts/pages.tsx'

const EVERY_MS = 1_000
const PAGE_LINES = 50
/** The most that a response may have. */
const ASKED_LINES = 5_000
/** Each kind has this room, so that `console` lines cannot push out errors. */
const KEPT_LINES = 2_000

interface Followed extends Pick<MachineLogs, 'missing'> {
  /** newest first */
  readonly lines: readonly LogLine[]
  /** There have been more lines than the page has. */
  readonly hasGaps: boolean
}

/** Each call of the result adds the new lines. Those of an agent that has restarted stay. */
function follower(name: string): (signal: AbortSignal) => Promise<Followed> {
  const position = new LogPosition()
  let lines: LogLine[] = []
  let hasGaps = false
  return async signal => {
    const query = { name, limit: ASKED_LINES, after: position.after }
    const found = await getJson<MachineLogs>(withQuery('/v1/cluster/machine-logs', query), signal)
    const all = [...position.advance(found).reverse(), ...lines].sort((a, b) => b.time - a.time)
    const counts = { console: 0, error: 0 }
    lines = all.filter(({ kind }) => ++counts[kind] <= KEPT_LINES)
    hasGaps ||= found.hasMore || lines.length < all.length
    return { lines, hasGaps, missing: found.missing }
  }
}

export function Logs({ name }: { readonly name: string }): JSX.Element {
  const load = useMemo(() => follower(name), [name])
  const polled = usePolled(name, load, EVERY_MS)
  const [paused, setPaused] = useState<readonly LogLine[] | null>(null)
  const [isErrorsOnly, setErrorsOnly] = useState(false)
  const lines = paused ?? polled.data?.lines ?? []
  const wanted = isErrorsOnly ? lines.filter(({ kind }) => kind === 'error') : lines
  const { shown, search, pager } = usePages('machines', wanted, {
    size: PAGE_LINES,
    label: 'Search lines',
    textOf: line => `${originOf(line).join(' ')} ${line.text}`,
  })
  return (
    <>
      <Progress of={polled} />
      {polled.data?.missing.map(({ node, reason }) => (
        <Notice
          key={node + reason}
          tone="warn"
          title={`New lines of ${node} are missing`}
          aside={reason}
        />
      ))}
      {polled.data && (
        <section class="card" aria-label="Logs">
          <header>
            {search}
            <div class="row">
              <Button
                kind="quiet"
                pressed={isErrorsOnly}
                onClick={() => setErrorsOnly(!isErrorsOnly)}
              >
                Errors only
              </Button>
              <Button kind="quiet" onClick={() => setPaused(paused ? null : lines)}>
                {paused ? 'Resume' : 'Pause'}
              </Button>
            </div>
          </header>
          <ul class="log">
            {shown.map(line => (
              <Entry
                key={`${line.log} ${line.number}`}
                time={line.time}
                origin={[
                  ...originOf(line),
                  line.dropped > 0 ? `after ${plural(line.dropped, 'dropped line')}` : null,
                ]}
                text={line.text}
                isError={line.kind === 'error'}
              />
            ))}
          </ul>
          {lines.length === 0 && (
            <Empty title="No recent lines" commands={[commandLine('machine logs --follow', name)]}>
              Errors and the output of <code>console.log</code> appear here as they come.
            </Empty>
          )}
          {lines.length > 0 && shown.length === 0 && <Empty title="No line matches" />}
          {pager}
          {polled.data.hasGaps && <p class="footnote">Some older lines are left out.</p>}
        </section>
      )}
    </>
  )
}

function originOf({ node, version, handler }: LogLine): (string | null)[] {
  return [node, `v${version}`, handler]
}

interface EntryProps {
  readonly time: number
  readonly origin: readonly (string | null)[]
  readonly text: string
  readonly isError: boolean
}

export function Entry({ time, origin, text, isError }: EntryProps): JSX.Element {
  return (
    <li>
      <small>
        {[formatTime(time), ...origin].filter(Boolean).join(' · ')}{' '}
        {isError && <span class="tag bad">error</span>}
      </small>
      <code>{text}</code>
    </li>
  )
}
