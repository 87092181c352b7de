/** How long the commands of one client wait for a deployment, a new process and a snapshot. */

import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import Database from 'better-sqlite3'
import type { Head, StoredSnapshot } from '../../../../agent/src/machines/agent/records.ts'
import { snapshotDueAt } from '../../../../agent/src/machines/agent/upkeep/database-upkeep.ts'
import { MACHINE_DATA } from '../../../../agent/src/store/api/kv/change.ts'
import { gatewayUrl, type NodePlace } from '../../../lib/layout.ts'
import { machineProcesses } from '../../../lib/machine-processes.ts'
import { until } from '../../../lib/until.ts'
import { besideClients, succeeds, timeOf } from '../../client.ts'
import { authorizationAt } from '../../tokens.ts'
import { type Accounts, DEPOSIT, PATH } from './accounts.ts'

/** Between the requests of a client, so that it leaves the CPU to what is measured. */
const PAUSE_MS = 10
export const PATIENCE_MS = 600_000
/** Large commands stop short of a snapshot by the margin, so that no measured command waits for them. */
const OVERWRITE = { BYTES_MAX: 2 * 2 ** 20, MARGIN: 512 * 1024, SHARE: 0.9 }

export function deploymentWaitsMs(accounts: Accounts): Promise<number[]> {
  return waitsDuring(accounts, () => accounts.deployNext())
}

export async function restartWaitsMs(accounts: Accounts): Promise<number[]> {
  const leader = await accounts.leader()
  const pids = machineProcesses(leader)
  if (pids.length === 0) throw new Error('the machine has no process')
  for (const pid of pids) process.kill(pid, 'SIGKILL')
  return [await commandMs(leader)]
}

export async function snapshotWaitsMs(accounts: Accounts): Promise<number[]> {
  const leader = await accounts.leader()
  const snapshot = (): StoredSnapshot => recordOf(leader, 'snapshot')
  const lacking = (): number => snapshotDueAt(snapshot()) - recordOf<Head>(leader, 'head').weight
  await untilInFile(leader)
  await until('no snapshot is due', () => lacking() > 0, PATIENCE_MS)
  const { id } = snapshot()
  while (lacking() > OVERWRITE.MARGIN) {
    for (let left = Math.floor(OVERWRITE.SHARE * lacking()); left > 0; left -= OVERWRITE.BYTES_MAX)
      await accounts.command('overwrite', { bytes: Math.min(left, OVERWRITE.BYTES_MAX) })
    await untilInFile(leader)
    if (snapshot().id !== id) throw new Error('the snapshot has come before the measurement')
  }
  return waitsDuring(accounts, () =>
    until('a snapshot is stored', () => snapshot().id !== id, PATIENCE_MS),
  )
}

/** The store's file gets the records some seconds after their commands are acknowledged. */
async function untilInFile(leader: NodePlace): Promise<void> {
  const headers = authorizationAt(leader.gatewayPort)
  const response = await fetch(`${gatewayUrl(leader)}${PATH}/count`, { method: 'POST', headers })
  const text = await response.text()
  if (!response.ok) throw new Error(`the commands cannot be counted: ${text}`)
  await until(
    "the store's file has all commands",
    () => recordOf<Head>(leader, 'head').commands >= Number(text),
  )
}

/** No route reports snapshots. */
function recordOf<Value>({ dataDirectory }: NodePlace, name: string): Value {
  const db = new Database(join(dataDirectory, 'kv.sqlite'), { readonly: true })
  const key = Buffer.from(`\0${MACHINE_DATA}accounts/${name}`)
  const value = db.prepare('SELECT value FROM kv WHERE key = ?').pluck().get(key)
  db.close()
  return JSON.parse(String(value))
}

async function waitsDuring(accounts: Accounts, act: () => Promise<void>): Promise<number[]> {
  const leader = await accounts.leader()
  const waitsMs: number[] = []
  const client = async (): Promise<void> => {
    waitsMs.push(await commandMs(leader))
    await sleep(PAUSE_MS)
  }
  await besideClients(act, [client])
  return waitsMs
}

/** Retries count as waiting. */
function commandMs({ gatewayPort }: NodePlace): Promise<number> {
  return timeOf(() => until('a command succeeds', () => succeeds(gatewayPort, DEPOSIT)))
}
