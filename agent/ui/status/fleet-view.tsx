import { Fragment, type JSX } from 'preact'
import { useMemo } from 'preact/hooks'
import { isWorthShowing } from '../../src/sites/model/gateways/state.ts'
import { isCutOff } from '../../src/sites/status/edge-words.ts'
import type { Fleet, FleetMember, MemberState } from '../../src/sites/status/fleet-types.ts'
import { type Tolerance, toleranceOf } from '../../src/types/tolerance.ts'
import type { Tone } from '../lib/condition.ts'
import { fleetNow } from '../lib/connection.ts'
import {
  formatBytes,
  formatMs,
  formatNumber,
  formatSpan,
  formatTime,
  NONE,
  plural,
} from '../lib/format.ts'
import { linkTo, place } from '../lib/location.ts'
import { useRights } from '../lib/rights.ts'
import { useStore } from '../lib/store.ts'
import { ask } from '../parts/actions.tsx'
import { Button, Heading, Notice, State } from '../parts/basics.tsx'
import { type Column, columnsFor, Table } from '../parts/table.tsx'
import { Backups } from './backups.tsx'
import { EdgeView } from './edge-view.tsx'
import { Edges } from './edges.tsx'
import { FIGURES } from './figures.ts'
import { Groups } from './groups.tsx'
import { AddMember, askToRemove, askToTransfer } from './member-actions.tsx'
import { Problems } from './problems.tsx'
import { Traffic } from './traffic.tsx'

const TERMS = {
  [FIGURES.leader]:
    'Puts all writes in one order. The voters elect it, and each election begins a new term.',
  'Learner, replica':
    'Both receive all data. A learner votes once it has caught up, a replica never does.',
  [FIGURES.lag]: 'Log entries that the member has not confirmed to the leader.',
  [FIGURES.staleness]: 'How old the data of the member can be at most.',
  Quarantine:
    'The members compare hashes of their data. One that differs from the majority stops answering reads, by itself; this quarantine cannot be started or ended by hand. Restart its agent (sudo systemctl restart raft-nginx), and it fetches all data again.',
}

const NGINX_TONES: Readonly<Record<MemberState['nginx'], Tone>> = {
  up: 'good',
  down: 'bad',
  stuck: 'bad',
  unknown: 'idle',
}

export function FleetView(): JSX.Element {
  const edge = useStore(place).query.get('edge')
  if (edge) return <EdgeView name={edge} />
  return (
    <>
      <Members />
      <EdgesIfAny />
      <Backups />
      <Groups />
      <Traffic />
    </>
  )
}

function EdgesIfAny(): JSX.Element | null {
  const hasEdges = useStore(fleetNow)?.edges !== undefined
  // The same element each time, so that an event of the fleet does not render the edges again.
  return useMemo(() => (hasEdges ? <Edges /> : null), [hasEdges])
}

function Members(): JSX.Element | null {
  const fleet = useStore(fleetNow)
  const { isAdmin, caller } = useRights()
  if (fleet === null) return null
  return (
    <>
      <Heading title="Fleet" summary={summarize(fleet)}>
        {caller.mayAddMembers && <Button onClick={() => ask(<AddMember />)}>Add member</Button>}
      </Heading>
      <Problems fleet={fleet} />
      <ToleranceNotice fleet={fleet} />
      {fleet.isEdge && (
        <Notice
          tone="idle"
          title={`The edge ${fleet.node} serves this page. It reaches voters only, and those through its parent.`}
        />
      )}
      {!fleet.isEdge && !fleet.members.some(({ id }) => id === fleet.node) && (
        <Notice
          tone="warn"
          title={`${fleet.node} serves this page but is not a member, so its data may be old. Open the page of a member.`}
        />
      )}
      <section class="card" aria-label="Members">
        <Table
          columns={columnsFor(columnsOf(fleet, caller.mayAddMembers), isAdmin)}
          rows={fleet.members}
          keyOf={({ id }) => id}
        />
        <details class="footnote">
          <summary>What roles, lag, staleness and quarantine mean</summary>
          <dl>
            {Object.entries(TERMS).map(([term, meaning]) => (
              <Fragment key={term}>
                <dt>{term}</dt>
                <dd>{meaning}</dd>
              </Fragment>
            ))}
          </dl>
        </details>
      </section>
    </>
  )
}

function toleranceNow({ leader, members }: Pick<Fleet, 'leader' | 'members'>): Tolerance {
  const voters = members.filter(({ membership }) => membership === 'voter')
  return toleranceOf(voters, leader !== null)
}

function ToleranceNotice({ fleet }: { readonly fleet: Fleet }): JSX.Element | null {
  const { text, remedy } = toleranceNow(fleet)
  if (
    remedy === '' ||
    isCutOff(fleet) ||
    fleet.problems.some(({ alert }) => alert === 'RaftNginxTakeover')
  )
    return null
  return (
    <Notice tone="warn" title={`The cluster ${text}`}>
      <p>{remedy.split('"').map((part, at) => (at % 2 === 1 ? <code>{part}</code> : part))}</p>
    </Notice>
  )
}

export function summarize(fleet: Fleet): string {
  const { leader, members, now } = fleet
  if (isCutOff(fleet)) return `The edge ${fleet.node} is cut off from the core`
  const ready = `${members.filter(({ status }) => status?.ready).length} of ${plural(members.length, 'member')} ready`
  if (leader === null) return `Nobody leads · ${ready}`
  const reserve = toleranceNow({ leader, members }).text
  return `${leader.id} has led since ${formatTime(leader.since)} (${formatSpan(now - leader.since)}) · ${ready} · ${reserve}`
}

function columnsOf(fleet: Fleet, mayTransfer: boolean): Column<FleetMember>[] {
  return [
    {
      title: 'Member',
      kind: 'text',
      cell: ({ id, address, status }) => (
        <span title={address}>
          <State tone={status ? (status.ready ? 'good' : 'warn') : 'bad'}>{id}</State>
        </span>
      ),
    },
    { title: 'Role', cell: member => roleOf(fleet, member) },
    { title: FIGURES.term, kind: 'number', cell: ({ status }) => status?.term ?? NONE },
    { title: FIGURES.lag, kind: 'number', cell: ({ lag }) => formatNumber(lag) },
    {
      title: FIGURES.staleness,
      kind: 'number',
      cell: ({ status }) => formatMs(status?.stalenessMs ?? null),
    },
    {
      title: FIGURES.disk,
      kind: 'number',
      cell: ({ status }) =>
        status?.disk ? (
          <span title={`of ${formatBytes(status.disk.sizeBytes)}`}>
            {formatBytes(status.disk.freeBytes)}
          </span>
        ) : (
          NONE
        ),
    },
    { title: FIGURES.version, cell: ({ status }) => status?.version ?? NONE },
    {
      title: 'nginx',
      cell: ({ status }) =>
        status ? <State tone={NGINX_TONES[status.nginx]}>{status.nginx}</State> : NONE,
    },
    { title: 'Serves', kind: 'text', cell: servedBy },
    { title: 'Actions', kind: 'actions', cell: member => actionsOf(fleet, member, mayTransfer) },
  ]
}

function roleOf({ problems, leader }: Fleet, { id, membership, status }: FleetMember): JSX.Element {
  if (status === null) return <span class="tag bad">no response</span>
  if (problems.some(({ alert, node }) => alert === 'RaftNginxQuarantined' && node === id))
    return <span class="tag bad">quarantined</span>
  return (
    <span class={id === leader?.id ? 'tag accent' : 'tag'}>
      {{ voter: status.role, learner: 'learner', edge: 'replica', leaving: 'leaving' }[membership]}
    </span>
  )
}

function servedBy({ gateway, status }: FleetMember): JSX.Element | string {
  if (status === null) return NONE
  const { hosts, edge, structure, rules } = status
  const [name = gateway?.replace(/^https?:..|:\d+$/g, '') ?? NONE, ...more] = hosts
  return (
    <span class="row">
      <span title={hosts.join(', ')}>
        {name}
        {more.length > 0 && ` +${more.length}`}
      </span>
      {edge && featureTag('memory reads', edge.state, 'following')}
      {structure && featureTag('config sync', structure.state, 'ok')}
      {isWorthShowing(rules) && (
        <a class={rules.state === 'behind' ? 'tag bad' : 'tag'} href={linkTo('rules')}>
          rules: {rules.state}
        </a>
      )}
    </span>
  )
}

function featureTag(name: string, state: string, usual: string): JSX.Element {
  return state === usual ? (
    <span class="tag">{name}</span>
  ) : (
    <span class="tag warn">
      {name}: {state}
    </span>
  )
}

function actionsOf(fleet: Fleet, member: FleetMember, mayTransfer: boolean): JSX.Element {
  const { id, membership, status } = member
  const canLead = membership === 'voter' && status?.ready && id !== fleet.leader?.id
  return (
    <>
      {mayTransfer && canLead && (
        <Button kind="quiet" label={`Make leader: ${id}`} onClick={() => askToTransfer(id)}>
          Make leader
        </Button>
      )}
      {fleet.members.length > 1 && (
        <Button kind="quiet" label={`Remove ${id}`} onClick={() => askToRemove(fleet, member)}>
          Remove
        </Button>
      )}
    </>
  )
}
