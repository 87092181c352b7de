import { countOf, did, reportChange, stateBefore } from '../../cli/changes.ts'
import { Client, jsonRequest, parseBody } from '../../cli/client.ts'
import type { Command } from '../../cli/command.ts'
import { CommandError, EXIT, failure, usageError } from '../../cli/command-error.ts'
import { type Context, formatTable, printResult } from '../../cli/context.ts'
import { type Answer, fetchAnswer, parseEndpoint } from '../../cli/endpoint.ts'
import { localAddress, requireConfig, sendAsNode } from '../../cli/local-agent.ts'
import type { Config } from '../../config/config.ts'
import { parseHostPort } from '../../os/sockets.ts'
import type { AgentResponse } from '../../platform/agent-client.ts'
import type { GatewayReport } from '../../platform/rules/gateway-report.ts'
import type { Serving } from '../../platform/traffic/problems.ts'
import { NODE_ID } from '../../raft/types.ts'
import type { RolloutProblem } from '../rollouts/commands.ts'
import type { SecretsProblem } from '../rotation/commands.ts'
import { type OwnOpenings, problemsOf, problemsText } from '../secure/commands.ts'
import { servingProblems } from '../traffic/commands.ts'
import { rulesText } from './rules-text.ts'

interface Member {
  readonly id: string
  readonly role: string
  readonly address: string
  readonly raftBind: string
  readonly gateway: string | null
}

interface Members {
  /** null: there is none */
  readonly leader: string | null
  readonly members: readonly Member[]
}

/** What `status` shows of config sync. */
interface ConfigSyncState {
  readonly state: string
  readonly index: number | null
  readonly tried: number | null
}

/** The fields of `GET /status` that commands use. */
interface Status {
  readonly me: { readonly id: string }
  readonly leader: { readonly id: string }
  readonly role: string
  readonly term: number
  readonly commitIndex: number
  readonly appliedIndex: number
  readonly ready: boolean
  readonly notReady: string
  readonly stalenessMs: number | null
  readonly version: string
  readonly members: readonly Member[]
  readonly links?: readonly { peer: string; refused: boolean; lastError: string }[]
  /** state of config sync; null or missing if it is off */
  readonly structure?: ConfigSyncState | null
  /** missing before version 1.2 */
  readonly rules?: GatewayReport | null
  /** missing before version 1.2; empty through a gateway */
  readonly openings?: Partial<OwnOpenings> | null
  /** missing before version 1.2 */
  readonly secrets?: { readonly problems: readonly SecretsProblem[] } | null
  /** missing before version 1.2 */
  readonly rollouts?: { readonly problems: readonly RolloutProblem[] } | null
  /** missing before version 1.2 */
  readonly backups?: { readonly problems: readonly SecretsProblem[] } | null
  /** missing before version 1.2 */
  readonly serving?: Serving | null
}

/** A member and its own status. */
interface MemberStatus {
  readonly id: string
  /** null: the member does not answer */
  readonly status: Status | null
}

const MEMBERS = '/v1/cluster/members'
/** A member that does not answer in this time is shown as silent, ms. */
const STATUS_MS = 1500

/** `status`, `members`, `leader`, and the short forms `add`, `remove`, `transfer` */
export function addClusterCommands(program: Command): void {
  program
    .command('status')
    .description('ask every member for its role, term, log position, readiness, rules and problems')
    .option('--config <file>', 'ask the agent with this configuration (default: the installed one)')
    .reads(status)
  const LIST = 'list the members of the cluster with their roles and addresses'
  const group = program.command('members').alias('member').description(LIST).reads(list)
  addMemberChanges(group)
  group.command('list').description(LIST).reads(list)
  group
    .command('show')
    .description('show the role and the addresses of one member')
    .argument('<id>', 'node_id, as in "members"')
    .reads(show)
  const leader = program.command('leader').description('show the leader, or choose another')
  leader.command('show').description('print the id of the leader').reads(showLeader)
  addTransfer(leader.command('set'))
  addMemberChanges(program, 'members')
  addTransfer(program.command('transfer')).description('short for "leader set"')
}

/** @param group makes them short forms of that group's commands */
function addMemberChanges(parent: Command, group?: string): void {
  const command = (name: string, description: string): Command =>
    parent.command(name).description(group ? `short for "${group} ${name}"` : description)
  command(
    'add',
    'add a node to the cluster; it votes as soon as it has all data. Succeeds if it is a member already',
  )
    .argument('<id>', 'node_id in the configuration of the new node')
    .argument('<host:port>', 'raft_bind in the configuration of the new node')
    .option('--replica', 'a read replica: it receives all data and serves reads, but never votes')
    .optionAlias('--edge', '--replica')
    .examples(
      'raft-nginx members add node3 10.0.0.4:8186',
      'raft-nginx members add far0 10.0.1.1:8186 --replica',
    )
    .writes(add)
  command(
    'remove',
    'remove a node from the cluster. Its agent keeps running: stop it yourself. Succeeds if it is not a member',
  )
    .argument('<id>', 'node_id, as in "members"')
    .examples('raft-nginx members remove node3')
    .writes(remove)
}

function addTransfer(command: Command): Command {
  return command
    .description('make another member the leader, for example before you stop the current one')
    .argument('[id]', 'the new leader (default: the member with the most complete log)')
    .examples('raft-nginx leader set', 'raft-nginx leader set node1')
    .writes(transfer)
}

/**
 * Asks one endpoint for the members, and then each member for its own status.
 * @param local a node on this host. If this user can read its key, no token is needed
 */
export async function fetchMemberStatuses(
  client: Client,
  local: Config | null = null,
): Promise<{ readonly first: Status; readonly nodes: readonly MemberStatus[] }> {
  const request = { method: 'GET', path: '/status', repeatable: true } as const
  const first =
    (local && (await fetchStatusAsNode(local))) ?? parseBody<Status>(await client.expect(request))
  const ask = async (member: Member) =>
    (local && (await fetchStatusAsNode(local, member.raftBind))) ?? fetchStatus(client, member)
  const nodes = await Promise.all(
    first.members.map(async member => ({
      id: member.id,
      status: member.id === first.me.id ? first : await ask(member),
    })),
  )
  return { first, nodes }
}

/** Asks on the agents' encrypted port. Null without a response, or if this user cannot read the node's key. */
export async function fetchStatusAsNode(
  local: Config,
  raftBind = localAddress(local.transport.listen),
): Promise<Status | null> {
  const answer = await askStatusAsNode(local, raftBind)
  return answer?.status === 200 ? (JSON.parse(answer.body) as Status) : null
}

/** Whether the member at this Raft port is up to date, and says that this node is no member. */
export async function isRemovedAt(local: Config, raftBind: string): Promise<boolean> {
  const answer = await askStatusAsNode(local, raftBind)
  if (answer?.status !== 200) return answer?.status === 403
  const { ready, members } = JSON.parse(answer.body) as Status
  return ready && members.every(({ id }) => id !== local.nodeId)
}

async function askStatusAsNode(
  local: Config,
  raftBind: string,
): Promise<AgentResponse | undefined> {
  const request = { method: 'GET', path: '/status', signal: AbortSignal.timeout(STATUS_MS) }
  return sendAsNode(local)?.({ address: raftBind, raftBind }, request, '').catch(() => undefined)
}

/** Null if the member does not answer. Its `address` is plain HTTP, so a client that uses TLS asks through its endpoint. */
async function fetchStatus(client: Client, { id, address, role }: Member): Promise<Status | null> {
  const { token, endpoints } = client
  if (address === '') return null
  const usesTls = endpoints.some(
    ({ secure, tls }) => secure && (token !== null || tls !== undefined),
  )
  // A read replica must not learn the token.
  if (usesTls || (token !== null && role === 'edge'))
    return client.get<Status>(`/v1/cluster/status?member=${id}`).catch(() => null)
  try {
    const request = { method: 'GET', path: '/status' } as const
    const answer = await fetchAnswer(parseEndpoint(address, token), request, STATUS_MS)
    return answer.status === 200 ? parseBody<Status>(answer) : null
  } catch {
    return null
  }
}

async function status(context: Context, { config }: { readonly config?: string }): Promise<void> {
  const local = config === undefined ? context.installed : requireConfig(config)
  const { token, timeoutMs } = context.client
  const endpoints =
    local === null
      ? context.client.endpoints
      : [parseEndpoint(localAddress(local.server.listen), token)]
  const { first, nodes } = await fetchMemberStatuses(new Client({ endpoints, timeoutMs }), local)
  const leader = first.leader.id === '' ? null : first.leader.id
  const rows = nodes.map(({ id, status }) =>
    status === null
      ? [id, 'silent']
      : [
          id,
          status.role,
          String(status.term),
          String(status.commitIndex),
          String(status.appliedIndex),
          status.stalenessMs === null ? '-' : `${status.stalenessMs} ms`,
          status.ready ? 'yes' : `no: ${status.notReady}`,
          status.version,
          configSyncText(status.structure),
        ],
  )
  const columns = ['node', 'role', 'term', 'commit', 'applied', 'staleness', 'ready', 'version']
  const hasConfigSync = nodes.some(({ status }) => status?.structure)
  const header = [...columns, hasConfigSync ? 'config-sync' : '']
  const title = `leader: ${leader ?? 'unknown'} (according to ${first.me.id}); ${votersText(first, nodes)}`
  const openings = problemsOf(nodes.map(({ status }) => status?.openings))
  const secrets = problemsOf(nodes.map(({ status }) => status?.secrets))
  const backups = problemsOf(nodes.map(({ status }) => status?.backups))
  const rollouts = problemsOf(nodes.map(({ status }) => status?.rollouts))
  const serving = [...servingProblems(nodes), ...rollouts, ...backups]
  const problems = [...openings, ...secrets, ...serving]
  const lines = [
    title,
    formatTable([header, ...rows]),
    ...refusalsText(nodes, leader),
    ...rulesText(nodes),
    ...problemsText(openings),
    ...[...secrets, ...serving].flatMap(({ risk, remedy }) => [`problem: ${risk}`, `  ${remedy}`]),
  ]
  printResult(context, { asked: first.me.id, leader, nodes, problems }, lines.join('\n'))
}

/** A member that refuses the leader only says that it knows none. */
function refusalsText(nodes: readonly MemberStatus[], leader: string | null): string[] {
  const { links = [] } = nodes.find(({ id }) => id === leader)?.status ?? {}
  return links
    .filter(({ refused }) => refused)
    .map(({ peer, lastError }) =>
      `link from ${leader} to ${peer}: ${lastError}`.replace(/\p{Cc}+/gu, ' '),
    )
}

/** Such as `3 voters, 2 ready`. */
function votersText({ members }: Status, nodes: readonly MemberStatus[]): string {
  const voters = members.filter(({ role }) => role === 'voter').map(({ id }) => id)
  const ready = nodes.filter(({ id, status }) => voters.includes(id) && status?.ready)
  return `${voters.length} ${voters.length === 1 ? 'voter' : 'voters'}, ${ready.length} ready`
}

/**
 * Such as `ok 340`, or `rejected 341, running 340`. The numbers are log indexes of the configuration keys; empty if
 * config sync is off.
 */
export function configSyncText(status: ConfigSyncState | null | undefined): string {
  if (status === null || status === undefined) return ''
  const { state, index, tried } = status
  if (index === tried) return index === null ? state : `${state} ${index}`
  return `${state} ${tried ?? '-'}, running ${index ?? 'none'}`
}

function fetchMembers({ client }: Context): Promise<Members> {
  return client.get(MEMBERS)
}

async function list(context: Context): Promise<void> {
  const value = await fetchMembers(context)
  printResult(context, value, membersTable(value.members))
}

async function show(context: Context, id: string): Promise<void> {
  const member = (await fetchMembers(context)).members.find(each => each.id === id)
  if (member === undefined) throw failure(`there is no member ${id}; see "raft-nginx members"`)
  printResult(context, member, membersTable([member]))
}

async function showLeader(context: Context): Promise<void> {
  const { leader } = await fetchMembers(context)
  if (leader === null) throw new CommandError(EXIT.unsettled, 'there is no leader', null)
  printResult(context, { leader }, leader)
}

async function add(
  context: Context,
  id: string,
  addr: string,
  { replica = false }: { readonly replica?: boolean },
): Promise<void> {
  if (parseHostPort(addr) === null) {
    const problem = addr.includes(':') ? 'must be host:port' : 'the port is missing'
    throw usageError(`${addr}: ${problem}; give the raft_bind of ${id}, such as 10.0.0.4:8186`)
  }
  const before = (await stateBefore(context, fetchMembers))?.members ?? []
  const role = replica ? 'as a read replica' : 'as a member that votes once it has all data'
  const summary = before.some(member => member.id === id)
    ? [`unchanged: ${id} is a member already`]
    : [`${did(context, 'add')} ${id} (${addr}) ${role}`]
  if (context.preview) {
    checkNewMember(before, { id, raftBind: addr }, replica)
    return reportChange(context, { summary })
  }
  const request = jsonRequest('POST', MEMBERS, { id, addr, ...(replica ? { voter: false } : {}) })
  reportMembers(context, summary, await context.client.expect({ ...request, repeatable: true }))
}

/** Refuses what the leader would refuse. */
function checkNewMember(
  members: readonly Member[],
  { id, raftBind }: Pick<Member, 'id' | 'raftBind'>,
  isReplica: boolean,
): void {
  if (!NODE_ID.test(id))
    throw failure(
      `${JSON.stringify(id)} is not a node_id: use 1 to 64 letters, digits, dots, _ and -`,
    )
  const other =
    members.find(member => member.id === id) ?? members.find(member => member.raftBind === raftBind)
  if (other === undefined) return
  if (other.id === id && other.raftBind === raftBind && (other.role === 'edge') === isReplica)
    return
  throw failure(
    `${other.id} is a member already, with the address ${other.raftBind} and the role ${other.role}; first run: raft-nginx members remove ${other.id}`,
  )
}

async function remove(context: Context, id: string): Promise<void> {
  // Asked before, because a removal that is repeated after a lost response finds no member any more.
  const { members } = await fetchMembers(context)
  const member = members.find(each => each.id === id)
  const voters = members.filter(each => each.role === 'voter' && each !== member).length
  const summary = member
    ? [`${did(context, 'remove')} ${id} (${member.raftBind}), leaving ${countOf(voters, 'voter')}`]
    : [`unchanged: ${id} is not a known member; check the name`]
  if (context.preview) {
    if (voters === 0)
      throw failure(`${id} is the only voter: without it nothing could be committed`)
    return reportChange(context, { summary })
  }
  const path = `${MEMBERS}/${encodeURIComponent(id)}`
  reportMembers(
    context,
    summary,
    await context.client.expect({ method: 'DELETE', path, repeatable: true }),
  )
}

async function transfer(context: Context, id: string | undefined): Promise<void> {
  const before = await stateBefore(context, fetchMembers)
  const from = before?.leader ? ` from ${before.leader}` : ''
  const summaryOf = (leader: string): string[] =>
    leader === before?.leader
      ? [`unchanged: ${leader} is the leader already`]
      : [`${did(context, 'move')} the leadership${from} to ${leader}`]
  if (context.preview) {
    const voters = (before?.members ?? [])
      .filter(({ role }) => role === 'voter')
      .map(voter => voter.id)
    if (id !== undefined && !voters.includes(id)) throw failure(`${id} is not a voter`)
    if (voters.length < 2) throw failure('the cluster has no other voter')
    return reportChange(context, {
      summary: summaryOf(id ?? 'the voter with the most complete log'),
    })
  }
  const request = jsonRequest('POST', '/v1/cluster/leader', { id })
  // Without an id, a repeated request would move the leadership once more.
  const answer = await context.client.expect({ ...request, repeatable: id !== undefined })
  const { leader } = parseBody<{ leader: string }>(answer)
  reportChange(context, {
    summary: summaryOf(leader),
    json: { leader },
    data: `${leader} is the leader now`,
  })
}

function reportMembers(context: Context, summary: readonly string[], answer: Answer): void {
  const json = parseBody<Members>(answer)
  reportChange(context, { summary, json, data: membersTable(json.members) })
}

function membersTable(members: readonly Member[]): string {
  const rows = members.map(({ id, role, address, raftBind, gateway }) => [
    id,
    role,
    address === '' ? '-' : address,
    raftBind,
    gateway ?? '-',
  ])
  return formatTable([['node', 'role', 'http', 'raft', 'gateway'], ...rows])
}
