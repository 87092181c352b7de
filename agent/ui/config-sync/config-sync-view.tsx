import type { JSX } from 'preact'
import { namesText } from '../../src/lib/pure/format.ts'
import type {
  ChangeResult,
  FleetStatus,
  GatewayState,
  Revision,
  RevisionDiff,
  RevisionList,
  TrialPush,
} from '../../src/sites/config-sync/api-types.ts'
import { codeOf, postJson } from '../lib/api.ts'
import { formatTime, NONE, plural } from '../lib/format.ts'
import { linkTo, place } from '../lib/location.ts'
import { useJson } from '../lib/polling.ts'
import { useRights } from '../lib/rights.ts'
import { useStore } from '../lib/store.ts'
import { ask, Confirm, type Done } from '../parts/actions.tsx'
import { Button, Card, Empty, Heading, Notice, Progress, State } from '../parts/basics.tsx'
import { DifferenceLines } from '../parts/difference.tsx'
import { type Column, Table } from '../parts/table.tsx'

/** A revision never changes; only a failed request needs repeating. */
const DIFF_EVERY_MS = 30_000

const GATEWAY_COLUMNS: readonly Column<GatewayState>[] = [
  { title: 'Gateway', cell: ({ id }) => id },
  {
    title: 'State',
    cell: ({ state, error, warning }) => (
      <State tone={state === 'ok' && !warning ? 'good' : error ? 'bad' : 'warn'}>
        {state === 'none' ? 'no companion' : state}
      </State>
    ),
  },
  { title: 'Runs', cell: ({ revision }) => (revision === null ? NONE : `revision ${revision}`) },
  { title: 'Problem', kind: 'text', cell: ({ error, warning }) => error ?? warning ?? NONE },
]

export function ConfigSyncView(): JSX.Element {
  const polled = useJson<FleetStatus>('/v1/structure/status?edges')
  const { newest = null, canary = null, gateways = [], edges = [], prefix = '' } = polled.data ?? {}
  const rows = [...gateways, ...edges.map(each => ({ ...each, id: namesText(each.nodes) }))]
  const rights = useRights()
  const mayWrite = rights.mayWriteAll(prefix)
  const isOff = codeOf(polled.error) === 'STRUCTURE_OFF'
  const summary = newest
    ? `Last push: revision ${newest.number}, ${formatTime(newest.time)}${newest.author && `, by ${newest.author}`}`
    : 'The nginx configuration of all gateways'
  return (
    <>
      <Heading title="Config sync" summary={summary}>
        {mayWrite && newest && newest.number > 1 && canary?.state !== 'running' && (
          <Button onClick={() => askToRollBack(newest.number - 1, newest.number)}>
            Undo last push
          </Button>
        )}
      </Heading>
      {!isOff && <Progress of={polled} />}
      {canary && (
        <TrialPushNotice canary={canary} newest={newest?.number ?? 0} mayWrite={mayWrite} />
      )}
      {newest && (
        <Card title="Gateways">
          <Table columns={GATEWAY_COLUMNS} rows={rows} keyOf={({ id }) => id} />
        </Card>
      )}
      {newest && (
        <Revisions newest={newest.number} mayRead={rights.mayReadAny(prefix)} mayWrite={mayWrite} />
      )}
      {!newest && (isOff || polled.data) && (
        <div class="card">
          <Empty
            title={isOff ? 'Config sync is off' : 'Nothing was pushed yet'}
            commands={['raft-nginx config-sync push ./sites']}
          >
            {isOff && (
              <>
                Set <code>structure.enabled</code> on every agent, and run{' '}
                <code>raft-nginx companion</code> beside each nginx.{' '}
              </>
            )}
            One push gives server names and upstreams to all gateways:
          </Empty>
        </div>
      )}
    </>
  )
}

function TrialPushNotice({
  canary,
  newest,
  mayWrite,
}: {
  readonly mayWrite: boolean
  readonly canary: TrialPush
  readonly newest: number
}): JSX.Element | null {
  const { state, node, time, reason, message } = canary
  if (state === 'promoted') return null
  // Without a revision, the rollback would undo the last good push if this one has failed meanwhile.
  const withdraw = (): void =>
    ask(
      <Confirm
        title="Withdraw this trial push?"
        verb="Withdraw"
        command={`raft-nginx config-sync rollback ${newest}`}
        run={() => rollBack({ to: newest, newest })}
      >
        <p>{node} returns to the configuration that the other gateways run.</p>
      </Confirm>,
    )
  const title =
    state === 'running' ? `${node} runs a trial push` : `A trial push was withdrawn from ${node}`
  return (
    <Notice tone="warn" title={title} aside={`pushed ${formatTime(time)}`}>
      <p>{reason ?? message}</p>
      {state === 'running' && mayWrite && (
        <div>
          <Button onClick={withdraw}>Withdraw</Button>
        </div>
      )}
    </Notice>
  )
}

function describe({ message, kind, restored, forced, replaced }: Revision): string {
  const kinds = {
    push: 'Push',
    rollback: `Back to revision ${restored}`,
    keys: 'Written as keys',
    initial: 'First revision',
  }
  const text = message || kinds[kind]
  if (replaced.length === 0) return text
  const files = replaced.map(({ name, origin }) => `${name} (${origin})`).join(', ')
  return `${text}; ${forced.length > 0 ? 'forced over' : 'replaces'} ${files}`
}

interface RevisionsProps {
  readonly newest: number
  readonly mayRead: boolean
  readonly mayWrite: boolean
}

function Revisions({ newest, mayRead, mayWrite }: RevisionsProps): JSX.Element {
  const polled = useJson<RevisionList>('/v1/structure/log')
  const shown = Number(useStore(place).query.get('revision')) || newest
  const tools = mayWrite && shown !== newest && (
    <Button onClick={() => askToRollBack(shown, newest)}>Roll back to this</Button>
  )
  return (
    <div class="split">
      <Card title="Revisions">
        <Progress of={polled} />
        <ul class="tree revisions">
          {polled.data?.revisions.map(revision => (
            <li key={revision.number}>
              <a
                class="entry"
                {...(mayRead && {
                  href: linkTo('configuration', { revision: String(revision.number) }),
                })}
                aria-current={mayRead && revision.number === shown}
              >
                {revision.number}. {describe(revision)}
                <small>
                  {[
                    formatTime(revision.time),
                    revision.author,
                    plural(revision.changes.length, 'file'),
                  ]
                    .filter(Boolean)
                    .join(' · ')}
                </small>
              </a>
            </li>
          ))}
        </ul>
      </Card>
      <Card title={`Changes of revision ${shown}`} tools={tools}>
        <div class="stack padded">
          {mayRead ? (
            <Diff key={shown} query={`to=${shown}`} />
          ) : (
            <p class="muted">You may not read the files.</p>
          )}
        </div>
      </Card>
    </div>
  )
}

function Diff({ query }: { readonly query: string }): JSX.Element {
  const polled = useJson<RevisionDiff>(`/v1/structure/diff?${query}`, DIFF_EVERY_MS)
  return (
    <>
      <Progress of={polled} />
      {polled.data?.files.length === 0 && <p class="muted">No file differs.</p>}
      {polled.data?.files.map(({ name, kind, patch, hidden }) => (
        <div key={name} class="field">
          <p class="row">
            <code>{name}</code>
            <span class="tag">{kind}</span>
          </p>
          <DifferenceLines
            lines={hidden ? [`Not shown: ${hidden}`] : patch.trimEnd().split('\n')}
          />
        </div>
      ))}
    </>
  )
}

/** The agent refuses it if there is a later revision than `newest`. */
async function rollBack(body: { readonly to: number; readonly newest: number }): Promise<Done> {
  const { revision, canary } = await postJson<ChangeResult>('/v1/structure/rollback', {
    ...body,
    author: 'the web page',
  })
  if (revision !== null) return { message: `Rolled back, as revision ${revision.number}` }
  return {
    message:
      canary === null ? 'No file differs; nothing was changed' : 'The trial push was withdrawn',
  }
}

function askToRollBack(to: number, newest: number): void {
  ask(
    <Confirm
      title={`Roll back to revision ${to}?`}
      takes="message"
      verb="Roll back"
      command={`raft-nginx config-sync rollback ${to}`}
      run={() => rollBack({ to, newest })}
    >
      <p>
        Every gateway tests these changes and reloads its nginx at once, without stages. They become
        a new revision, so you can undo them too.
      </p>
      <Diff query={`from=${newest}&to=${to}`} />
    </Confirm>,
  )
}
