/** Deploys the state machines of the benchmark with the command line. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Deployed } from '../../../agent/src/types/machines.ts'
import { type NodePlace, ROOT } from '../../lib/layout.ts'
import { until } from '../../lib/until.ts'
import { type Call, succeeds } from '../client.ts'
import { command } from '../edges/fleet.ts'

export const MACHINES = join(ROOT, 'scripts/benchmark/machines/deployed')

/** One command adds so many orders, far within its time limit. */
const ORDERS_PER_COMMAND = 10_000

/** Returns when all nodes run the state machine. */
export async function deploy(
  node: NodePlace,
  file: string,
  flags: readonly string[] = [],
): Promise<Deployed> {
  return JSON.parse(
    await command(node, ['machine', 'deploy', file, ...flags, '--json']),
  ) as Deployed
}

/** Deploys a file of `MACHINES`. Its versions differ in a constant. */
export async function deployVersion(
  node: NodePlace,
  name: string,
  version: number,
  flags: readonly string[] = [],
): Promise<Deployed> {
  const file = join(node.directory, name)
  const source = JSON.stringify(join(MACHINES, name))
  writeFileSync(file, `export { default } from ${source}\nexport const version = ${version}`)
  const deployed = await deploy(node, file, flags)
  if (!deployed.isChanged) throw new Error('the deployment has changed nothing')
  return deployed
}

export function ordersCommand(name: string, args: object = {}): Call {
  return { path: `/fsm/orders/${name}`, body: JSON.stringify(args) }
}

/** The state machine `orders.ts` in one cluster. */
export class Orders {
  count = 0
  /** As of the last deployment. */
  stateBytes = 0
  readonly #leader: () => Promise<NodePlace>
  #version = 0

  constructor(leader: () => Promise<NodePlace>) {
    this.#leader = leader
  }

  async deployNext(): Promise<void> {
    const { stateBytes } = await deployVersion(await this.#leader(), 'orders.ts', ++this.#version)
    this.stateBytes = stateBytes
  }

  /** Ends with a deployment, so that the whole state is in a stored snapshot, and the leader has nothing left to do. */
  async growTo(megabytes: number): Promise<void> {
    if (this.#version === 0) await this.deployNext()
    // The first orders tell the size of one.
    if (this.count === 0) await this.#add(ORDERS_PER_COMMAND)
    await this.#add(Math.round((megabytes * 1e6 * this.count) / this.stateBytes) - this.count)
  }

  async #add(orders: number): Promise<void> {
    for (let left = orders; left > 0; left -= ORDERS_PER_COMMAND) {
      const by = Math.min(left, ORDERS_PER_COMMAND)
      const grow = ordersCommand('grow', { to: this.count + by })
      // On a busy host, a command may reach its time limit.
      const isDone = async () => succeeds((await this.#leader()).httpPort, grow)
      await until('the state has grown', isDone)
      this.count += by
    }
    await this.deployNext()
  }
}
