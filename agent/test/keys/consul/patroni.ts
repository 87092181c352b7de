/**
 * PostgreSQL servers that Patroni manages. Each Patroni uses another gateway of the cluster as its
 * Consul, and clients insert rows at every server all the time.
 */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  chownSync,
  closeSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import { consulProgram } from '../../../../scripts/lib/consul-programs.ts'
import type { NodePlace } from '../../../../scripts/lib/layout.ts'
import { ROOTS } from '../../../../scripts/lib/matrix.ts'
import { processesUsing, signalIfAlive } from '../../../../scripts/lib/processes.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { type Owner, temporaryDirectory } from '../../whole-cluster/harness.ts'

/** PostgreSQL refuses to run as root. This is the user "nobody". */
const UNPRIVILEGED = 65_534
const IS_ROOT = process.getuid?.() === 0
const STOP_MS_MAX = 20_000
const BETWEEN_INSERTS_MS = 20
/** Of each server, when a test fails. */
const LOG_LINES = 40

/** A member according to Patroni's REST API. */
interface Member {
  readonly name: string
  readonly role: string
  readonly state: string
  readonly timeline: number
}

/** One PostgreSQL server beside a gateway. */
class Server {
  readonly node: NodePlace
  readonly port: number
  readonly #restPort: number

  constructor(node: NodePlace) {
    this.node = node
    this.port = node.gatewayPort + 50
    this.#restPort = node.gatewayPort + 51
  }

  settings(directory: string): object {
    const address = { listen: `127.0.0.1:${this.port}`, connect_address: `127.0.0.1:${this.port}` }
    const rest = `127.0.0.1:${this.#restPort}`
    const login = (username: string) => ({ username, password: 'unused' })
    return {
      scope: 'demo',
      name: this.node.id,
      restapi: { listen: rest, connect_address: rest },
      consul: { host: `127.0.0.1:${this.node.gatewayPort}`, register_service: false },
      bootstrap: {
        dcs: { ttl: 20, loop_wait: 5, retry_timeout: 5, postgresql: { use_pg_rewind: true } },
        initdb: [{ encoding: 'UTF8' }, { locale: 'C' }, 'data-checksums', 'no-sync'],
      },
      postgresql: {
        ...address,
        data_dir: join(directory, this.node.id),
        bin_dir: consulProgram(''),
        pgpass: join(directory, `${this.node.id}.pgpass`),
        authentication: {
          superuser: login('postgres'),
          replication: login('replicator'),
          rewind: login('rewinder'),
        },
        basebackup: ['no-sync', { checkpoint: 'fast' }],
        // Otherwise a former primary whose pg_rewind failed would wait for an operator.
        remove_data_directory_on_rewind_failure: true,
        remove_data_directory_on_diverged_timelines: true,
        parameters: {
          unix_socket_directories: directory,
          fsync: 'off',
          // Replicas refuse every insert; that is not worth a line.
          log_min_messages: 'fatal',
        },
        pg_hba: ['host all all 127.0.0.1/32 trust', 'host replication all 127.0.0.1/32 trust'],
      },
    }
  }

  async ask<Body>(path: string): Promise<Body | null> {
    const answer = await fetch(`http://127.0.0.1:${this.#restPort}${path}`).catch(() => null)
    return answer === null ? null : ((await answer.json()) as Body)
  }
}

/** A successful insert: the time on the server's clock, and the server's name. */
interface Insert {
  readonly at: number
  readonly server: string
}

export class Patroni {
  readonly inserts: Insert[] = []
  readonly #test: Test
  readonly #directory: string
  readonly #servers: readonly Server[]
  readonly #children: ChildProcess[] = []
  #ended = false

  private constructor(test: Test, nodes: readonly NodePlace[]) {
    this.#test = test
    this.#directory = directoryFor(test)
    this.#servers = nodes.map(node => new Server(node))
  }

  /** Starts a server beside each gateway. They are stopped at the end of the test. */
  static async start(t: Test, nodes: readonly NodePlace[]): Promise<Patroni> {
    const patroni = new Patroni(t, nodes)
    t.teardown(() => patroni.#stop())
    for (const server of patroni.#servers) patroni.#startServer(server)
    await patroni.complete()
    for (const server of patroni.#servers) void patroni.#insertAt(server)
    await patroni.#until('a row is inserted', () => patroni.inserts.length > 0)
    return patroni
  }

  /** The servers that accepted inserts, in the order of time; each change is a failover. */
  get writers(): string[] {
    const sorted = this.inserts.toSorted((a, b) => a.at - b.at).map(({ server }) => server)
    return sorted.filter((server, at) => server !== sorted[at - 1])
  }

  /** Longest time without an insert, in seconds. */
  get longestPause(): number {
    const times = this.inserts.map(({ at }) => at).sort((a, b) => a - b)
    return Math.max(...times.map((at, index) => at - (times[index - 1] ?? at)))
  }

  /** Grows with every promotion, also that of the server that was the primary before. */
  async timeline(): Promise<number> {
    return Math.max(...(await this.#members()).map(({ timeline }) => timeline))
  }

  /** Waits until there are a primary and two replicas that follow it. */
  async complete(): Promise<void> {
    await this.#until(
      'a primary has two replicas',
      async () => {
        const states = (await this.#members()).map(({ role, state }) => `${role} ${state}`).sort()
        return states.join() === 'leader running,replica streaming,replica streaming'
      },
      120_000,
    )
  }

  /** Waits until each of these servers has read its state from its gateway once more. */
  async hasLooked(nodes: readonly NodePlace[]): Promise<void> {
    const now = Date.now() / 1000
    for (const server of this.#servers.filter(({ node }) => nodes.includes(node))) {
      await this.#until(`Patroni beside ${server.node.id} reads its state`, async () => {
        const status = await server.ask<{ dcs_last_seen: number }>('/patroni')
        return (status?.dcs_last_seen ?? 0) > now
      })
    }
  }

  /** Waits until inserts succeed at another server than before. */
  async failedOver(): Promise<void> {
    const before = this.writers.length
    await this.#until('another server is the primary', () => this.writers.length > before, 60_000)
  }

  /** Before an error the ends of Patroni's logs are printed. */
  async #until(...[what, check, withinMs]: Parameters<typeof until>): Promise<void> {
    try {
      await until(what, check, withinMs)
    } catch (error) {
      for (const server of this.#servers) {
        const lines = readFileSync(this.#logOf(server), 'utf8').trimEnd().split('\n')
        for (const line of lines.slice(-LOG_LINES)) this.#test.comment(`${server.node.id}: ${line}`)
      }
      throw error
    }
  }

  #logOf({ node }: Server): string {
    return join(this.#directory, `${node.id}.log`)
  }

  async #members(): Promise<readonly Member[]> {
    for (const server of this.#servers) {
      const cluster = await server.ask<{ members?: Member[] }>('/cluster')
      if (cluster?.members !== undefined) return cluster.members
    }
    return []
  }

  #startServer(server: Server): void {
    const file = join(this.#directory, `${server.node.id}.yml`)
    writeFileSync(file, JSON.stringify(server.settings(this.#directory)))
    const log = openSync(this.#logOf(server), 'a')
    const command = [consulProgram('patroni'), file]
    const ids = [`--reuid=${UNPRIVILEGED}`, `--regid=${UNPRIVILEGED}`, '--clear-groups']
    const [program = '', ...args] = IS_ROOT ? ['setpriv', ...ids, ...command] : command
    const env = { ...process.env, HOME: this.#directory }
    const cwd = this.#directory
    this.#children.push(spawn(program, args, { cwd, env, stdio: ['ignore', log, log] }))
    closeSync(log)
  }

  async #insertAt(server: Server): Promise<void> {
    while (!this.#ended) {
      await this.#insertUntilClosed(server)
      await sleep(5 * BETWEEN_INSERTS_MS)
    }
  }

  /** Sends one insert after the other through a connection until the server closes it. */
  async #insertUntilClosed(server: Server): Promise<void> {
    const where = `host=127.0.0.1 port=${server.port} user=postgres connect_timeout=2`
    const psql = spawn(consulProgram('psql'), ['-XqAt', where], {
      stdio: ['pipe', 'pipe', 'ignore'],
    })
    this.#children.push(psql)
    const exit = once(psql, 'close')
    psql.stdin.on('error', () => undefined)
    const next = () =>
      psql.stdin.write(
        'insert into written default values returning extract(epoch from at);\n\\echo next\n',
      )
    psql.stdin.write(
      'create table if not exists written (at timestamptz default clock_timestamp());\n',
    )
    next()
    for await (const line of createInterface({ input: psql.stdout })) {
      if (line !== 'next') this.inserts.push({ at: Number(line), server: server.node.id })
      else {
        await sleep(BETWEEN_INSERTS_MS)
        next()
      }
    }
    await exit
  }

  async #stop(): Promise<void> {
    this.#ended = true
    const running = this.#children.filter(
      child => child.exitCode === null && child.signalCode === null,
    )
    for (const child of running) child.kill()
    const deadline = performance.now() + STOP_MS_MAX
    while (processesUsing(this.#directory).length > 0 && performance.now() < deadline)
      await sleep(50)
    for (const pid of processesUsing(this.#directory)) signalIfAlive(pid, 'SIGKILL')
  }
}

/** An unprivileged user cannot enter the directories that root creates for tests. */
function directoryFor(owner: Owner): string {
  if (!IS_ROOT) return temporaryDirectory(owner)
  const directory = mkdtempSync(join(ROOTS, 'patroni-'))
  chownSync(directory, UNPRIVILEGED, UNPRIVILEGED)
  owner.teardown(() => rmSync(directory, { recursive: true, force: true }))
  return directory
}
