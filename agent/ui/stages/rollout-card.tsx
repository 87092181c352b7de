/** A change that goes out in stages: how far it is, what its traffic says, and how it has ended. */

import type { JSX } from 'preact'
import { namesText } from '../../src/lib/pure/format.ts'
import type { Figures, Rollout, RolloutList } from '../../src/sites/model/stages/api-types.ts'
import { postJson } from '../lib/api.ts'
import type { Tone } from '../lib/condition.ts'
import {
  capitalize,
  formatNumber,
  formatSeconds,
  formatShare,
  formatTime,
  plural,
} from '../lib/format.ts'
import { linkTo } from '../lib/location.ts'
import { useRights } from '../lib/rights.ts'
import { useStore } from '../lib/store.ts'
import { ask, Confirm, type Done } from '../parts/actions.tsx'
import { Button, Card, Notice, State } from '../parts/basics.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { rolloutsNow } from './following.ts'

type Live = RolloutList['rollouts'][number]
type Side = readonly [name: string, figures: Figures]

const TONES: Readonly<Record<Rollout['state'], Tone>> = {
  running: 'good',
  waiting: 'warn',
  completed: 'good',
  withdrawn: 'bad',
}
/** For so long after its end, a rollout is shown as if it ran. */
const RECENT_MS = 10 * 60_000

const SHARES = {
  errors: 'Errors',
  refusals: 'Refused',
  redirects: 'Redirects',
  missing: 'Other 4xx',
} as const

const SIDE_COLUMNS: readonly Column<Side>[] = [
  { title: 'Gateways', cell: ([name, { gateways }]) => `${formatNumber(gateways)} ${name}` },
  { title: 'Requests', kind: 'number', cell: ([, { requests }]) => formatNumber(requests) },
  ...Object.entries(SHARES).map(
    ([name, title]): Column<Side> => ({
      title,
      kind: 'number',
      cell: ([, side]) =>
        formatShare(side.requests > 0 ? side[name as keyof typeof SHARES] / side.requests : null),
    }),
  ),
  { title: 'p95', kind: 'number', cell: ([, { p95 }]) => formatSeconds(p95) },
]

const ENDED_COLUMNS: readonly Column<Rollout>[] = [
  { title: 'Rollout', kind: 'text', cell: ({ id, summary }) => `${id}. ${summary}` },
  { title: 'State', cell: ({ state }) => <State tone={TONES[state]}>{state}</State> },
  { title: 'Verdict', kind: 'text', cell: verdictOf },
  { title: 'Author', kind: 'text', cell: ({ author }) => author },
  { title: 'Ended', cell: ({ endedAt }) => formatTime(endedAt ?? 0) },
]

/** Those under way, or else the newest if it has just ended. */
function current(rollouts: readonly Live[]): Live[] {
  const running = rollouts.filter(({ endedAt }) => endedAt === null)
  if (running.length > 0) return running
  return rollouts.slice(0, 1).filter(({ endedAt }) => Date.now() - (endedAt ?? 0) < RECENT_MS)
}

export function Rollouts(): JSX.Element {
  const { rollouts = [], isOld = false } = useStore(rolloutsNow) ?? {}
  const shown = current(rollouts)
  const earlier = rollouts.filter(each => !shown.includes(each))
  return (
    <>
      {shown.map(rollout => (
        <RolloutCard key={rollout.id} rollout={rollout} isOld={isOld && rollout.endedAt === null} />
      ))}
      {earlier.length > 0 && (
        <details class="card earlier">
          <summary>{plural(earlier.length, 'earlier rollout')}</summary>
          <Table columns={ENDED_COLUMNS} rows={earlier} keyOf={({ id }) => id} />
        </details>
      )}
    </>
  )
}

/** For the other views, which list the stored rules: a change is among them only when it has reached all gateways. */
export function RolloutLine(): JSX.Element {
  const running = (useStore(rolloutsNow)?.rollouts ?? []).filter(({ endedAt }) => endedAt === null)
  return (
    <>
      {running.map(({ id, state, summary, stage }) => (
        <Notice
          key={id}
          tone={state === 'running' ? 'idle' : 'warn'}
          title={`Rollout ${id} is ${state} in stage ${stage}: ${summary}`}
          aside={<a href={linkTo('history')}>Show the rollout</a>}
        />
      ))}
    </>
  )
}

function verdictOf({ state, reason, endedBy }: Rollout): string {
  const said = reason || state
  return capitalize(endedBy === null || said.includes(endedBy) ? said : `${said} (by ${endedBy})`)
}

function RolloutCard({
  rollout,
  isOld,
}: {
  readonly rollout: Live
  readonly isOld: boolean
}): JSX.Element {
  const { id, state, summary, author, startedAt, endedAt, progress, sites, pools } = rollout
  const mayDecide = useRights().isAdmin && endedAt === null
  const compared = [...new Set([...(sites ?? []), ...(pools ?? [])])]
  const note = progress?.note ?? verdictOf(rollout)
  return (
    <Card
      title={`Rollout ${id}`}
      aside={
        <State tone={isOld ? 'idle' : TONES[state]}>
          {isOld ? 'no update from the leader' : state}
        </State>
      }
      tools={mayDecide && <Decisions rollout={rollout} />}
    >
      <div class="stack padded">
        <div>
          <strong>{summary}</strong>
          <small>
            {author} · started {formatTime(startedAt)}
            {endedAt !== null && ` · ended ${formatTime(endedAt)}`}
          </small>
        </div>
        <Stages rollout={rollout} />
        <p class={state === 'withdrawn' ? 'bad toned' : undefined}>{capitalize(note)}</p>
        {state !== 'completed' && rollout.gateways.length > 0 && (
          <small>
            {endedAt === null ? 'It has reached' : 'It had reached'} {namesText(rollout.gateways)}.
            {endedAt === null &&
              compared.length > 0 &&
              ` The figures are of ${compared.length > 3 ? `${compared.length} sites and pools` : compared.join(', ')}.`}
          </small>
        )}
      </div>
      {progress && !isOld && (
        <Table
          isEven
          columns={SIDE_COLUMNS}
          rows={[
            ['changed', progress.changed],
            ['unchanged', progress.unchanged],
          ]}
          keyOf={([name]) => name}
        />
      )}
    </Card>
  )
}

function Stages({ rollout }: { readonly rollout: Live }): JSX.Element {
  const { stages, stage, state, seconds, progress } = rollout
  const watched = Math.min(seconds, Math.floor(progress?.watchedSeconds ?? 0))
  const standingOf = (number: number): readonly [tone: Tone, share: number, text: string] => {
    if (state === 'completed' || number < stage) return ['good', 1, 'done']
    if (number > stage) return ['idle', 0, state === 'withdrawn' ? 'never reached' : 'not yet']
    if (state === 'withdrawn') return ['bad', 1, 'withdrawn']
    return [TONES[state], watched / seconds, `watched for ${watched} of ${seconds} s`]
  }
  return (
    <ol class="stages">
      {stages.map((count, at) => {
        const [tone, share, text] = standingOf(at + 1)
        return (
          <li
            key={at}
            class={tone}
            style={{ '--share': `${100 * share}%` }}
            aria-current={at + 1 === stage && 'step'}
          >
            {at === stages.length - 1 ? `All ${formatNumber(count)}` : plural(count, 'gateway')}
            <small>{text}</small>
          </li>
        )
      })}
    </ol>
  )
}

function Decisions({ rollout }: { readonly rollout: Rollout }): JSX.Element {
  const { stage, stages } = rollout
  return (
    <>
      {stage + 1 < stages.length && (
        <Button onClick={() => askToPromote(rollout, false)}>Next stage</Button>
      )}
      <Button onClick={() => askToPromote(rollout, true)}>Promote to all</Button>
      <Button onClick={() => askToAbort(rollout)}>Abort</Button>
    </>
  )
}

function askToPromote({ id, stage, stages, summary }: Rollout, all: boolean): void {
  const reach = all ? 'all gateways' : plural(stages[stage] ?? 0, 'gateway')
  const run = async (): Promise<Done> => {
    await postJson('/v1/rollouts/promote', all ? { id, all } : { id, stage })
    return { message: `Promoted rollout ${id} to ${reach}` }
  }
  ask(
    <Confirm
      title={`Promote rollout ${id} to ${reach}?`}
      verb="Promote"
      command={`raft-nginx rollout promote ${id}${all ? ' --all' : ''}`}
      run={run}
    >
      <p>The change goes on without waiting for the verdict of this stage: {summary}</p>
    </Confirm>,
  )
}

function askToAbort(rollout: Rollout): void {
  const { id, summary } = rollout
  const run = async (): Promise<Done> => {
    await postJson('/v1/rollouts/abort', { id })
    return { message: `Aborted rollout ${id}` }
  }
  ask(
    <Confirm
      title={`Abort rollout ${id}?`}
      verb="Abort"
      isDangerous
      command={`raft-nginx rollout abort ${id}`}
      run={run}
    >
      <p>
        This change is withdrawn from {namesText(rollout.gateways)}: {summary}
      </p>
    </Confirm>,
  )
}
