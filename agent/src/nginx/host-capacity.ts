/** Reads the limits of this host's nginx. model/gateways/capacity.ts has the overview. */
import { existsSync, readFileSync } from 'node:fs'
import { availableParallelism, cpus } from 'node:os'
import { dirname, isAbsolute, resolve } from 'node:path'
import { reservedBytes } from '../lib/disk-reserve.ts'
import { parsedOrNull } from '../lib/parsed-or-null.ts'
import { capacityWarnings, type HostCapacity } from '../model/gateways/capacity.ts'
import { MIB } from '../model/sites/sizes.ts'
import { freeSpace } from '../os/files.ts'
import { childrenOf, type Directive, named, unescaped } from './config/syntax.ts'
import { runNginx } from './nginx-binary.ts'

const NGINX_DEFAULTS = { workers: '1', connections: 512, bodies: 'client_body_temp' } as const
/** What systemd and most shells give a process. */
export const USUAL_OPEN_FILES = 1_024

/**
 * @param main the directives of nginx's main file
 * @param inheritedFiles the limit of the master process
 */
export function workerLimits(
  main: readonly Directive[],
  inheritedFiles: number,
): Omit<HostCapacity, 'temporaryMb'> {
  const workers = argumentOf(main, 'worker_processes') ?? NGINX_DEFAULTS.workers
  const events = named(main, 'events').flatMap(childrenOf)
  return {
    // nginx counts all processors, also those that it may not use.
    workers: Number(workers) || cpus().length || availableParallelism(),
    connections: Number(argumentOf(events, 'worker_connections')) || NGINX_DEFAULTS.connections,
    openFiles: Number(argumentOf(main, 'worker_rlimit_nofile')) || inheritedFiles,
  }
}

/** Null: there is no such process. */
export function openFilesLimitOf(pid: number | null): number | null {
  const limits = parsedOrNull(() => readFileSync(`/proc/${pid}/limits`, 'utf8')) ?? ''
  return Number(/^Max open files +(\d+)/m.exec(limits)?.[1]) || null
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

/** The limits of an installed nginx that are too low for sites. @param master its process id; null: it does not run */
export async function lowLimits(
  main: readonly Directive[],
  binary: string,
  master: number | null,
): Promise<string[]> {
  const limits = workerLimits(main, openFilesLimitOf(master) ?? USUAL_OPEN_FILES)
  const temporaryMb = await freeMbIn(temporaryDirectory(main, binary, null))
  return capacityWarnings({ ...limits, temporaryMb })
}

function argumentOf(directives: readonly Directive[], name: string): string | undefined {
  return named(directives, name)[0]?.args.map(unescaped)[0]
}
