/**
 * The benchmark `rolling`: what clients notice while the parts of a store restart.
 *
 *     traffic.ts ──▶ three hosts, each an nginx before a member of the store (raft-nginx.ts, etcd.ts)
 *     events.ts restarts them
 */

import { join } from 'node:path'
import { tailOf } from '../../lib/log-tail.ts'
import { childrenOf, commandLine, launch, runningPid, type Server } from '../../lib/processes.ts'
import { until } from '../../lib/until.ts'
import type { Call } from '../client.ts'

export type ReadKind = 'read' | 'linearizable read' | 'stale read'

/** Every key of the load begins with it. */
export const PREFIX = 'rolling-'

/** The HTTP API of a store. */
export interface StoreApi {
  readonly hasOnceOnlyWrites: boolean
  /** @param once with an `Idempotency-Key` */
  write(key: string, value: string, once: boolean): Call
  read(key: string, kind: ReadKind): Call
  /** Null: the store has no blocking queries. */
  readonly blockingQuery: ((key: string, index: string) => Call) | null
  /** Watches `PREFIX`. @param after position of the last known change; 0: only new changes */
  watch(after: number): Call
  /** The values, as base64, in one line of a watch, and the position behind them. Null for other lines. */
  changesIn(line: string): { readonly position: number; readonly values: readonly string[] } | null
}

export interface Host {
  readonly nginx: Nginx
  /** Ends the member of the store, and waits until it has exited. */
  stopMember(signal: 'SIGTERM' | 'SIGKILL'): Promise<void>
  /** Ends what the store runs on this host beside its member. */
  stopHelpers(): Promise<void>
  /** Starts the processes of the store that do not run, and waits until the member is ready. */
  start(): Promise<void>
  /** Makes the member fall silent with its connections open. */
  freeze(): void
}

export interface Fleet {
  readonly name: 'raft-nginx' | 'etcd'
  readonly api: StoreApi
  readonly hosts: readonly Host[]
  leader(): Promise<Host>
}

export interface FleetOptions {
  /** a real path */
  readonly directory: string
  /** first of 300 loopback ports */
  readonly basePort: number
  readonly nginx: string
  /** Registers how to end what was started. */
  readonly teardown: (end: () => Promise<unknown>) => void
}

/** An nginx that runs as a daemon: in the foreground it ignores USR2. Its pid file is run/nginx.pid. */
export class Nginx {
  readonly port: number
  readonly #program: string
  readonly #prefix: string

  constructor(program: string, prefix: string, port: number) {
    this.#program = program
    this.#prefix = prefix
    this.port = port
  }

  async start(): Promise<void> {
    const prefix = this.#prefix
    const log = join(prefix, 'logs/error.log')
    const args = ['-p', prefix, '-c', join(prefix, 'nginx.conf'), '-e', log]
    const { ended } = launch({ program: this.#program, args, logFile: log })
    const how = await until('nginx has become a daemon', ended)
    if (how !== 'exit code 0') throw new Error(`nginx does not start\n${tailOf(log)}`)
    await this.#newWorker([])
  }

  async stop(): Promise<void> {
    for (const server of [this.#server('.oldbin'), this.#server()]) {
      const master = runningPid(server)
      if (master === null) continue
      process.kill(master, 'SIGTERM')
      await until('nginx has ended', () => commandLine(master) === '')
    }
  }

  async reload(): Promise<void> {
    await this.#replaceWorkers('SIGHUP')
  }

  /** As `service nginx upgrade` does. */
  async upgradeBinary(): Promise<void> {
    process.kill(await this.#replaceWorkers('SIGUSR2'), 'SIGQUIT')
  }

  /** @returns the master that got the signal */
  async #replaceWorkers(signal: NodeJS.Signals): Promise<number> {
    const master = runningPid(this.#server())
    if (master === null) throw new Error(`the nginx in ${this.#prefix} is not running`)
    const old = childrenOf(master)
    process.kill(master, signal)
    await this.#newWorker(old)
    return master
  }

  #newWorker(old: readonly number[]): Promise<void> {
    return until(`the nginx in ${this.#prefix} has a new worker`, () => {
      const master = runningPid(this.#server())
      return master !== null && childrenOf(master).some(pid => !old.includes(pid))
    })
  }

  #server(suffix = ''): Server {
    const folder = this.#prefix
    return { pidFile: join(folder, `run/nginx.pid${suffix}`), mark: `-p ${folder} `, folder }
  }
}
