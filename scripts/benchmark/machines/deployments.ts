/** Deploys the modules of the benchmark with the command line. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Deployed } from '../../../agent/src/shared/model/machines.ts'
import { type NodePlace, ROOT } from '../../lib/layout.ts'
import { until } from '../../lib/until.ts'
import { type Call, succeeds } from '../client.ts'
import { command } from '../edges/fleet.ts'

export const MODULES = join(ROOT, 'scripts/benchmark/machines/modules')

/** One command adds so many orders, far within its time limit. */
const ORDERS_PER_COMMAND = 10_000

/** Returns when all nodes run the module. */
export async function deploy(node: NodePlace, file: string): Promise<Deployed> {
  return JSON.parse(await command(node, ['machine', 'deploy', file, '--json'])) as Deployed
}

export function ordersCommand(name: string, args: object = {}): Call {
  return { path: `/fsm/orders/${name}`, body: JSON.stringify(args) }
}

/** The module `orders.ts` in one cluster. */
export class Orders {
  count = 0
  /** As of the last deployment. */
  stateBytes = 0
  readonly #leader: () => Promise<NodePlace>
  #version = 0

  constructor(leader: () => Promise<NodePlace>) {
    this.#leader = leader
  }

  /** Deploys a version that differs from the last one in a constant. */
  async deployNext(): Promise<void> {
    const leader = await this.#leader()
    const file = join(leader.directory, 'orders.ts')
    const source = JSON.stringify(join(MODULES, 'orders.ts'))
    const lines = [`export { default } from ${source}`, `export const version = ${++this.#version}`]
    writeFileSync(file, lines.join('\n'))
    const { isChanged, stateBytes } = await deploy(leader, file)
    if (!isChanged) throw new Error('the deployment has changed nothing')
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
