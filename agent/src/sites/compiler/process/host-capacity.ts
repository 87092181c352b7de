/** Reads the limits of this host's nginx. model/gateways/capacity.ts has the overview. */

import { existsSync } from 'node:fs'
import { availableParallelism, cpus } from 'node:os'
import { dirname, isAbsolute, resolve } from 'node:path'
import { freeSpace } from '../../../lib/os/files.ts'
import { reservedBytes } from '../../../lib/pure/disk-reserve.ts'
import type { HostNginx } from '../../../nginx/config/host-nginx.ts'
import { RAISED_COMMENT, UNSET_LIMITS } from '../../../nginx/config/raised-limits.ts'
import { argumentOf, childrenOf, type Directive, named } from '../../../nginx/config/syntax.ts'
import { fileLimitsOf, openFilesMaxOf } from '../../../nginx/file-limits.ts'
import { buildOption, prefixOf, runNginx } from '../../../nginx/nginx-binary.ts'
import type { HostCapacity } from '../../model/gateways/capacity.ts'
import { MIB } from '../../model/sites/sizes.ts'

const NGINX_DEFAULTS = { workers: '1', bodies: 'client_body_temp' } as const

const IS_RAISED = new RegExp(`^[ \\t]*${RAISED_COMMENT}\\b`)

/**
 * @param master process id; null: nginx does not run
 * @param knownFiles what the workers have without `worker_rlimit_nofile`, if nginx does not run
 */
export function workerLimits(
  { main, files }: Pick<HostNginx, 'main' | 'files'>,
  master: number | null,
  knownFiles = UNSET_LIMITS.openFiles,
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
    connections: Number(argumentOf(events, 'worker_connections')) || UNSET_LIMITS.connections,
    openFiles: getsWantedFiles ? wantedFiles : (fileLimitsOf(master)[0] ?? knownFiles),
    ...(isRaised && { isRaised }),
  }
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
  const path = own ?? buildOption(build, 'http-client-body-temp-path') ?? NGINX_DEFAULTS.bodies
  return resolve(prefix ?? prefixOf(binary), path)
}

/** Without what the store keeps in reserve. The directory need not exist yet. */
export async function freeMbIn(directory: string): Promise<number> {
  if (!existsSync(directory)) return freeMbIn(dirname(directory))
  const { free, whole } = await freeSpace(directory)
  return Math.max(0, Math.floor((free - reservedBytes(whole)) / MIB))
}
