/** Reads the limits of this host's nginx. model/gateways/capacity.ts has the overview. */
import { existsSync, readFileSync } from 'node:fs'
import { availableParallelism, cpus } from 'node:os'
import { dirname, isAbsolute, resolve } from 'node:path'
import type { HostCapacity } from '../../fleet/model/gateways/capacity.ts'
import { MIB } from '../../fleet/model/sites/sizes.ts'
import { reservedBytes } from '../lib/disk-reserve.ts'
import { parsedOrNull } from '../lib/parsed-or-null.ts'
import { freeSpace } from '../os/files.ts'
import type { HostNginx } from './config/host-nginx.ts'
import { childrenOf, type Directive, named, unescaped } from './config/syntax.ts'
import { runNginx } from './nginx-binary.ts'

const NGINX_DEFAULTS = { workers: '1', connections: 512, bodies: 'client_body_temp' } as const
/** What systemd and most shells give a process. */
const USUAL_OPEN_FILES = 1_024

/** At the end of the line `worker_connections`, it says that the limits are raised for sites. */
export const RAISED_COMMENT = '# raft-nginx'
const IS_RAISED = new RegExp(`^[ \\t]*${RAISED_COMMENT}\\b`)
const CAP_SYS_RESOURCE = 1n << 24n

/**
 * @param master process id; null: nginx does not run
 * @param knownFiles what the workers have without `worker_rlimit_nofile`, if nginx does not run
 */
export function workerLimits(
  { main, files }: Pick<HostNginx, 'main' | 'files'>,
  master: number | null,
  knownFiles = USUAL_OPEN_FILES,
): Omit<HostCapacity, 'temporaryMb'> {
  const workers = argumentOf(main, 'worker_processes') ?? NGINX_DEFAULTS.workers
  const events = named(main, 'events').flatMap(childrenOf)
  const [line] = named(events, 'worker_connections')
  const isRaised = line && IS_RAISED.test(files.get(line.file)?.slice(line.end) ?? '')
  const wantedFiles = Number(argumentOf(main, 'worker_rlimit_nofile'))
  // A worker that may not raise its limit logs an alert, and keeps the limit of the master.
  const getsWantedFiles = wantedFiles <= openFilesMaxOf(master)
  return {
    // nginx counts all processors, also those that it may not use.
    workers: Number(workers) || cpus().length || availableParallelism(),
    connections: Number(argumentOf(events, 'worker_connections')) || NGINX_DEFAULTS.connections,
    openFiles: getsWantedFiles ? wantedFiles : (fileLimitsOf(master)[0] ?? knownFiles),
    ...(isRaised && { isRaised }),
  }
}

/** The most that a process can give its children with `worker_rlimit_nofile`. Infinite if there is no such process. */
export function openFilesMaxOf(pid: number | null): number {
  const [, capabilities = '0'] = /^CapEff:\s*(\w+)/m.exec(processFile(pid, 'status')) ?? []
  const mayExceed = (BigInt(`0x${capabilities}`) & CAP_SYS_RESOURCE) !== 0n
  return mayExceed ? Infinity : (fileLimitsOf(pid)[1] ?? Infinity)
}

/** The soft limit and the hard limit. */
function fileLimitsOf(pid: number | null): number[] {
  const found = /^Max open files +(\d+) +(\d+)/m.exec(processFile(pid, 'limits'))
  return found?.slice(1).map(Number) ?? []
}

function processFile(pid: number | null, name: string): string {
  return parsedOrNull(() => readFileSync(`/proc/${pid}/${name}`, 'utf8')) ?? ''
}

/** Where nginx keeps the bodies of requests. @param prefix null: the one that it was built with */
export function temporaryDirectory(
  main: readonly Directive[],
  binary: string,
  prefix: string | null,
): string {
  const own = argumentOf(named(main, 'http').flatMap(childrenOf), 'client_body_temp_path')
  if (own !== undefined && isAbsolute(own)) return own
  const build = runNginx(binary, ['-V']).text
  const built = (option: string) => new RegExp(`--${option}=(\\S+)`).exec(build)?.[1]
  const path = own ?? built('http-client-body-temp-path') ?? NGINX_DEFAULTS.bodies
  return resolve(prefix ?? built('prefix') ?? '/usr/local/nginx', path)
}

/** Without what the store keeps in reserve. The directory need not exist yet. */
export async function freeMbIn(directory: string): Promise<number> {
  if (!existsSync(directory)) return freeMbIn(dirname(directory))
  const { free, whole } = await freeSpace(directory)
  return Math.max(0, Math.floor((free - reservedBytes(whole)) / MIB))
}

function argumentOf(directives: readonly Directive[], name: string): string | undefined {
  return named(directives, name)[0]?.args.map(unescaped)[0]
}
