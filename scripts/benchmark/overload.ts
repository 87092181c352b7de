/** Measures bursts of writes, and writes below and above the cluster's capacity: see `USAGE`. */

import { agentStatus } from '../lib/agent-server.ts'
import { grouped } from '../lib/grouped.ts'
import { until } from '../lib/until.ts'
import { jsonAt } from './client.ts'
import { describeSetup, setupText } from './host.ts'
import type { Job } from './load/job.ts'
import { keyAt, valueFor, writeRequest } from './load/requests.ts'
import { DEPOSIT, deployAccounts, KEYS } from './machines/database/accounts.ts'
import {
  COMMON_HELP,
  commonOptions,
  listOf,
  oneOf,
  option,
  optional,
  positive,
  readOptions,
  type Values,
} from './options.ts'
import { Clients } from './overload/clients.ts'
import { BURSTS, measureRates, type Overload, worstBurst } from './overload/loads.ts'
import { type Column, ETCD, overloadTable } from './overload/report.ts'
import { AgentCluster } from './servers/agents.ts'
import type { Aim, Cluster, Target } from './servers/cluster.ts'
import { findEtcd, startEtcd } from './servers/etcd.ts'
import { startBeforeEtcd } from './servers/nginx.ts'
import { inSession, requireNginx, type Session, within } from './session.ts'
import { authorizationAt } from './tokens.ts'

export const USAGE = `Measures what happens when clients send more writes than the cluster can handle, beside etcd behind nginx. It takes
about 4 minutes. First, 2,000 clients write at the same moment: keys, and commands of a machine with a database.
Then 256 clients that wait for each response show the capacity. Then keys are written at fixed rates: half of the
capacity, a multiple of it, and half again. Clients follow redirects, and repeat nothing.
The load generator is a single process on the same host, with at most 6,000 writes under way. The last line is JSON.

usage: scripts/bench overload [options]

  --through LIST        where writes are sent, separated by commas (default: all)
                          gateway            the leader's nginx
                          follower           a follower's nginx
                          gateway-redirect   the leader's nginx in redirect mode; only the bursts
                          follower-redirect  a follower's nginx in redirect mode
                          agent              the leader's agent
                          etcd               nginx before etcd's leader
  --factor N            overload as a multiple of the capacity (default 3)
  --seconds N           duration of the overload (default 20)
  --etcd PROGRAM        etcd to use (default: the latest release, built with Go; without Go, Debian's)
  --base-port N         first of 300 loopback ports (default 19500)
${COMMON_HELP}
`

interface Way {
  readonly label: string
  readonly target: Target
  readonly writeMode: 'proxy' | 'redirect'
  readonly onlyBursts?: true
}

const WAYS = {
  gateway: { label: 'leader', target: 'gateway', writeMode: 'proxy' },
  follower: { label: 'follower', target: 'gateway-follower', writeMode: 'proxy' },
  agent: { label: 'agent', target: 'agent', writeMode: 'proxy' },
  // The leader's nginx redirects nothing, so its rates are those of `gateway`.
  'gateway-redirect': {
    label: 'leader, redirect',
    target: 'gateway',
    writeMode: 'redirect',
    onlyBursts: true,
  },
  'follower-redirect': {
    label: 'follower, redirect',
    target: 'gateway-follower',
    writeMode: 'redirect',
  },
} satisfies Record<string, Way>
const NAMES = [...(Object.keys(WAYS) as (keyof typeof WAYS)[]), ETCD] as const

const OPTIONS = {
  ...commonOptions(19_500),
  through: optional(listOf(oneOf(NAMES))),
  factor: option(positive, 3),
  seconds: option(positive, 20),
  etcd: optional(String),
}

const VALUE_BYTES = 100
/** Counted from `--base-port`. */
const PORTS = { etcd: 200, beforeEtcd: 260 }

/** What one column is measured on. */
interface Subject {
  readonly label: string
  readonly cluster: Cluster
  aim(): Promise<Aim>
  term(): Promise<number>
  /** a command of a deployed state machine */
  readonly post?: Job['post']
  /** null: only the bursts */
  readonly overload: Overload | null
}

export function main(args: readonly string[]): Promise<number> {
  return inSession(readOptions(OPTIONS, args), async (session, options) => {
    const names: readonly string[] = options.through ?? NAMES
    const nginx = names.some(name => name !== 'agent') ? requireNginx() : null
    const etcd = names.includes(ETCD) ? etcdOrNull(options.etcd) : null
    const setup = setupText(describeSetup(session, nginx, etcd?.version))
    console.log(setup)
    const chosen = Object.entries<Way>(WAYS).filter(([name]) => names.includes(name))
    const columns: Column[] = []
    for (const [writeMode, ways] of grouped(
      chosen.map(([, way]) => way),
      way => way.writeMode,
    )) {
      const measured = (own: Session) => measureAgents(own, ways, nginx !== null, options)
      columns.push(...(await within(session, writeMode, measured)))
    }
    if (etcd !== null) columns.push(await measureEtcd(session, etcd.program, options))
    show(columns, options)
  })
}

function etcdOrNull(given: string | null) {
  const found = findEtcd(given)
  if ('program' in found) return found
  console.log(`skipped: etcd: ${found.missing}`)
  return null
}

function show(columns: readonly Column[], options: Values<typeof OPTIONS>): void {
  const method = `3 nodes; the worst of ${BURSTS} bursts; ${options.seconds} s of overload; values of ${VALUE_BYTES} bytes`
  console.log(`\n${overloadTable(columns, options)}\n\n${method}\n`)
  // Earlier releases measured one way, by default the agent, and printed its figures at the top level.
  const single = columns.find(({ label }) => label === WAYS.agent.label) ?? columns[0]
  console.log(JSON.stringify({ ...single?.rates, columns }))
}

/** @param ways of one write mode */
async function measureAgents(
  session: Session,
  ways: readonly Way[],
  nginx: boolean,
  overload: Overload,
): Promise<Column[]> {
  const cluster = await AgentCluster.start(session, {
    writeMode: ways[0]?.writeMode ?? 'proxy',
    nginx,
  })
  const leader = await cluster.leaderNode()
  await deployAccounts(session, leader)
  const term = async () =>
    (await until('the leader responds', async () => agentStatus(await cluster.leaderNode()))).term
  const columns: Column[] = []
  for (const { label, target, onlyBursts } of ways) {
    const aim = () => cluster.aimAt(target)
    const subject = { label, cluster, aim, term, post: DEPOSIT }
    columns.push(await measure({ ...subject, overload: onlyBursts ? null : overload }))
  }
  return columns
}

async function measureEtcd(session: Session, program: string, overload: Overload): Promise<Column> {
  const { basePort } = session
  const cluster = await startEtcd(session, { program, basePort: basePort + PORTS.etcd, nodes: 3 })
  const nginx = await startBeforeEtcd(session, basePort + PORTS.beforeEtcd, cluster)
  const status = async () =>
    jsonAt<{ raftTerm: string }>((await cluster.leader()).port, '/v3/maintenance/status', '{}')
  const term = async () => Number((await until("etcd's leader responds", status)).raftTerm)
  return measure({ label: ETCD, cluster, aim: () => nginx.aimAt('nginx-etcd'), term, overload })
}

async function measure({ label, cluster, aim, term, post, overload }: Subject): Promise<Column> {
  const load = async <Result>(
    what: string,
    run: (clients: Clients) => Promise<Result>,
    command?: Job['post'],
  ): Promise<Result> => {
    const { dialect, endpoint } = await aim()
    const api = {
      dialect,
      headers: authorizationAt(endpoint.port),
      ...(command && { post: command }),
    }
    const requests = Array.from({ length: KEYS }, (_, at) =>
      writeRequest(api, keyAt(at), valueFor(at, VALUE_BYTES)),
    )
    const clients = new Clients(endpoint.port, requests)
    const result = await run(clients).finally(() => clients.close())
    console.log(`${label}: ${what}: ${JSON.stringify(result)}`)
    return result
  }
  const pids = cluster.members().map(({ pid }) => pid)
  const firstTerm = await term()
  const keys = await load('keys at once', worstBurst)
  const commands = post && (await load('commands at once', worstBurst, post))
  const rates = overload
    ? await load('rates', clients => measureRates(clients, pids, overload))
    : undefined
  return { label, keys, commands, rates, elections: (await term()) - firstTerm }
}
