/** A large database against a small one, each in a cluster of its own. */

import { setTimeout as sleep } from 'node:timers/promises'
import { agentStatus } from '../../../lib/agent-server.ts'
import { machineProcesses } from '../../../lib/machine-processes.ts'
import { residentBytes } from '../../../lib/processes.ts'
import { until } from '../../../lib/until.ts'
import { besideClients, succeeds, writeOf } from '../../client.ts'
import { figure, inRounds, medianOf, quantile, thousands } from '../../figures.ts'
import { AgentCluster } from '../../servers/agents.ts'
import type { Session } from '../../session.ts'
import { ratioText } from '../../sites/report.ts'
import type { Part } from '../part.ts'
import { Accounts, DEPOSIT, PATH, SMALL_MB, writeAccounts } from './accounts.ts'
import { atMost, inTurns, loadText, type Options, Rows } from './rows.ts'
import { deploymentWaitsMs, PATIENCE_MS, restartWaitsMs, snapshotWaitsMs } from './waits.ts'

/** Far shorter than an election. More writes would take the CPU from what is timed. */
const KEY_PAUSE_MS = 50

type Pair = readonly [large: Accounts, small: Accounts]

export async function measureLarge(session: Session, options: Options): Promise<Part> {
  const { databaseMb, times } = options
  const rows = new Rows()
  const file = writeAccounts(session, databaseMb)
  const cluster = await AgentCluster.start(session, {
    basePort: session.basePort + 300,
    shortSockets: true,
  })
  const small = await Accounts.startSmall(session, options)
  const large = new Accounts(session, options, cluster.nodes)
  const pair: Pair = [large, small]
  await besideKeys(rows, large, `import of ${thousands(databaseMb)} MB`, async () => {
    await large.importFile(file)
    for (const { httpPort } of large.nodes) await untilServing(httpPort)
  })
  await rows.attempt('commands', () => compareCommands(rows, pair, options))
  for (const [what, measure] of [
    ['a restarted process', restartWaitsMs],
    ['a deployment', deploymentWaitsMs],
  ] as const)
    await rows.attempt(what, async () => addWait(rows, what, await inRounds(pair, times, measure)))
  await rows.attempt('a new node', () =>
    besideKeys(rows, large, 'until a new node answers', async () => {
      const added = await cluster.addLearner()
      await untilServing(added.port).finally(() => added.end('SIGKILL'))
    }),
  )
  await rows.attempt('a snapshot', async () => {
    const waitsMs = await inRounds([small, large], 1, snapshotWaitsMs)
    addWait(rows, 'a snapshot', waitsMs.reverse())
    rows.add(
      'p99 of those waits, ms',
      waitsMs.map(each => figure(quantile(each.flat(), 0.99))),
    )
  })
  const sizes = `${thousands(databaseMb)} MB against ${SMALL_MB} MB`
  return {
    ...rows.report(),
    method: `${sizes}; ${loadText(options)}; the median of ${times} restarts and deployments; one snapshot`,
  }
}

async function compareCommands(rows: Rows, [large, small]: Pair, options: Options): Promise<void> {
  const job = { post: DEPOSIT }
  const rates = await inTurns(options, { large: large.load(job), small: small.load(job) })
  rows.addRatio(`commands/s, against ${SMALL_MB} MB`, rates.large, rates.small, 0.7)
  const mibOf = ({ nodes }: Accounts): number =>
    quantile(nodes.flatMap(machineProcesses).map(residentBytes), 1) / 2 ** 20
  const mib = mibOf(large)
  rows.add(
    "the machine's largest process after that, MiB",
    [mib, mibOf(small)].map(thousands),
    atMost(128, mib),
  )
}

/** @param waitsMs for the large and the small database: the waits in each round */
function addWait(rows: Rows, what: string, waitsMs: readonly number[][][]): void {
  const [large = 0, small = 0] = waitsMs.map(rounds => medianOf(rounds, each => quantile(each, 1)))
  const figures = [figure(large), figure(small), ratioText(large / small)]
  rows.add(`longest wait of a command for ${what}, ms`, figures, atMost(2, large / small))
}

/** Times `act` while one client writes keys. */
async function besideKeys(
  rows: Rows,
  accounts: Accounts,
  what: string,
  act: () => Promise<void>,
): Promise<void> {
  const term = async (): Promise<number> =>
    (await until('the leader responds', async () => agentStatus(await accounts.leader()))).term
  const { gatewayPort } = await accounts.leader()
  const firstTerm = await term()
  let failed = 0
  const client = async (): Promise<void> => {
    if (!(await succeeds(gatewayPort, writeOf({ probe: '1' })))) failed++
    await sleep(KEY_PAUSE_MS)
  }
  const { ms } = await besideClients(act, [client])
  const elections = (await term()) - firstTerm
  rows.add(`${what}, s`, [figure(ms / 1_000)])
  rows.add('elections meanwhile', [`${elections}`], atMost(0, elections))
  rows.add('failed key writes meanwhile', [`${failed}`], atMost(0, failed))
}

function untilServing(port: number): Promise<void> {
  return until(
    'the machine answers',
    () => succeeds(port, { path: `${PATH}/balance?stale` }),
    PATIENCE_MS,
  )
}
