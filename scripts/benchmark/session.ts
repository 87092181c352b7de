/** What every benchmark runs in: a data directory, and the end of all that it has started, also after Ctrl-C. */

import { mkdirSync, mkdtempSync, readdirSync, realpathSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { runNginx } from '../../agent/src/nginx/nginx-binary.ts'
import { useBuild, whyNoBuild } from '../lib/builds.ts'
import {
  DEFAULT_SHAPE,
  defaultDirectory,
  type NodePlace,
  type Place,
  placeOf,
  ROOT,
  type Shape,
} from '../lib/layout.ts'
import { hasMemory, nginxProgram, useNewestNginx } from '../lib/matrix.ts'
import { down, type UpOptions, upWithRules } from '../lib/operations.ts'
import { childrenOf, runningPid, withDescendants } from '../lib/processes.ts'
import { until } from '../lib/until.ts'
import { requireCommittedProduct } from './figures.ts'
import { LoadProcess } from './load/job.ts'
import type { commonOptions, Values } from './options.ts'
import { workersOf } from './servers/workers.ts'
import { requireToken } from './tokens.ts'

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP']

export interface Session {
  /** a real path */
  readonly directory: string
  readonly keep: boolean
  readonly basePort: number
  readonly peers: 'tls' | 'open'
  readonly load: LoadProcess
  /** Registers how to end what was started. They run in reverse order. */
  teardown(end: () => Promise<unknown>): void
}

/**
 * @param measure returns the exit status, or nothing for 0
 * @param onFirstSignal takes the first Ctrl-C. Any other one kills all servers and ends the process with status 130.
 */
export async function inSession<Options extends Values<ReturnType<typeof commonOptions>>>(
  options: Options & { readonly writeDocs?: boolean },
  measure: (session: Session, options: Options) => Promise<number> | Promise<void>,
  onFirstSignal?: () => void,
): Promise<number> {
  const { data, keep, basePort, openPeers } = options
  if (options.writeDocs) requireCommittedProduct()
  const parent = data ?? defaultDirectory()
  mkdirSync(parent, { recursive: true })
  const directory = realpathSync(mkdtempSync(join(parent, 'bench-')))
  const handlers = onFirstSignal ? [onFirstSignal] : []
  const endAtOnce = (): never => {
    killAll(directory)
    if (!keep) rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
    process.exit(130)
  }
  const onSignal = () => (handlers.pop() ?? endAtOnce)()
  for (const signal of SIGNALS) process.on(signal, onSignal)
  const load = new LoadProcess()
  const peers = openPeers ? 'open' : 'tls'
  try {
    const outer = { directory, keep, basePort, peers, load } as const
    return (await within(outer, '.', async session => await measure(session, options))) ?? 0
  } finally {
    load.stop()
    for (const signal of SIGNALS) process.off(signal, onSignal)
    if (keep) console.error(`the data and logs are in ${directory}`)
  }
}

/** Runs a part of a benchmark in a folder of its own. Its servers and data are gone afterwards. */
export async function within<Result>(
  outer: Omit<Session, 'teardown'>,
  folder: string,
  work: (session: Session) => Promise<Result>,
): Promise<Result> {
  const directory = join(outer.directory, folder)
  mkdirSync(directory, { recursive: true })
  const ends: (() => Promise<unknown>)[] = []
  try {
    return await work({ ...outer, directory, teardown: end => ends.unshift(end) })
  } finally {
    for (const end of ends) await end()
    if (!outer.keep) rmSync(directory, { recursive: true, force: true })
  }
}

/** The descendants of this process, and those of the nginx daemons that have a pid file below the directory. */
function killAll(directory: string): void {
  // With file types, no link is followed: an agent renames those of its heartbeat files all the time.
  const daemons = readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter(({ name }) => /nginx\.pid(\.oldbin)?$/.test(name))
    .map(({ parentPath, name }) => join(parentPath, name))
    .flatMap(pidFile => runningPid({ pidFile, mark: `${directory}/` }) ?? [])
  for (const pid of [...childrenOf(process.pid), ...daemons].flatMap(withDescendants)) {
    try {
      process.kill(pid, 'SIGKILL')
    } catch {
      // It has exited already.
    }
  }
}

export interface ClusterOptions extends Partial<Shape>, Pick<UpOptions, 'settings' | 'nodeArgs'> {
  /** root of the checkout that the nodes run; default: this one */
  readonly build?: string
  /** nginx configuration at http level. The 50 ports after the gateway's own are free. */
  readonly site?: (node: NodePlace, at: number) => string
}

/**
 * Starts a cluster as `scripts/cluster up` does, but its clients need a token. It returns when the workers from before the compiler's first reload have exited,
 * because they would close the connections of a load.
 */
export async function startCluster(
  session: Session,
  { build = ROOT, site, settings = {}, nodeArgs = [], ...shape }: ClusterOptions,
): Promise<Place & { readonly nodes: readonly [NodePlace, ...NodePlace[]] }> {
  const unbuilt = whyNoBuild(build)
  if (unbuilt !== null) throw new Error(unbuilt)
  const { basePort, peers } = session
  const directory = join(session.directory, `agents-${shape.basePort ?? basePort}`)
  const place = placeOf(directory, { ...DEFAULT_SHAPE, basePort, peers, ...shape })
  for (const [at, node] of place.nodes.entries()) {
    useBuild(node, build)
    if (site === undefined) continue
    mkdirSync(join(node.prefix, 'sites'), { recursive: true })
    writeFileSync(join(node.prefix, 'sites/bench.conf'), site(node, at))
  }
  session.teardown(() => down(directory))
  await upWithRules(place, { settings, nodeArgs })
  session.teardown(await requireToken(place.nodes))
  const { nginx, workers = 1 } = place.shape
  for (const node of nginx ? place.nodes : [])
    await until('the old workers have exited', () => workersOf(node).length === workers)
  return place as Awaited<ReturnType<typeof startCluster>>
}

/**
 * Chooses the nginx of all clusters.
 * @returns null if there is none
 * @throws Error if `NGINX_PROGRAM` cannot be run
 */
export function findNginx(): string | null {
  const { NGINX_PROGRAM: given } = process.env
  useNewestNginx()
  if (runNginx(nginxProgram(), ['-v']).ok) return nginxProgram()
  if (given) throw new Error(`NGINX_PROGRAM: cannot run ${given}`)
  return null
}

/** Like `findNginx`. @throws Error if there is none, or none that has the shared memory of rules and memory reads */
export function requireNginx({ withMemory = false } = {}): string {
  const nginx = findNginx()
  if (nginx === null) throw new Error('nginx is not installed: run scripts/setup.sh')
  if (!withMemory || hasMemory()) return nginx
  throw new Error(
    `${nginx} has no js_shared_dict_zone: set NGINX_PROGRAM to an nginx with njs 0.8 or later`,
  )
}
