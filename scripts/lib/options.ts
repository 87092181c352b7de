/** Options that `run` and `cluster` share. */

import { existsSync, realpathSync } from 'node:fs'
import { resolve } from 'node:path'
import { clusterCommand } from './advice.ts'
import { UsageError, whole } from './command-line.ts'
import {
  clusterDirectory,
  DEFAULT_SHAPE,
  defaultDirectory,
  type Place,
  placeOf,
  type Shape,
  savedPlace,
} from './layout.ts'
import { machineOf } from './machine-path.ts'

export const SHAPE_OPTIONS = {
  data: { type: 'string' },
  nodes: { type: 'string' },
  'write-mode': { type: 'string' },
  'base-port': { type: 'string' },
  'in-memory': { type: 'boolean' },
  'no-nginx': { type: 'boolean' },
  'on-disk': { type: 'boolean' },
  'with-nginx': { type: 'boolean' },
  compiler: { type: 'string' },
  tls: { type: 'boolean' },
  machine: { type: 'string' },
} as const

export const SHAPE_HELP = `  --data DIR          directory of the cluster (default: .cluster in this checkout)
  --nodes N           number of nodes, 1 to 9 (default 3); fixed once the cluster exists
  --write-mode MODE   how a follower's gateway handles writes: proxy forwards them to the leader (default),
                      redirect answers 307 with the leader's address
  --base-port P       first port (default 8100): gateways use P, P+100, ..., and for sites P+80 (HTTP) and
                      P+43 (HTTPS); agents use P+85 for HTTP and P+86 for Raft
  --in-memory         keep nothing on disk; --on-disk turns this off again
  --no-nginx          start agents only; --with-nginx turns this off again
  --compiler HOW      auto compiles the rules into nginx's configuration and reloads nginx (default), manual
                      reloads only for "raft-nginx rules compile", none starts no compiler
  --tls               agents authenticate each other by certificates, which are created in DIR
  --machine WHICH     engine: a built-in name (default sqlite-kv), the path of a file, or the
                      directory of an example

Options that are not given keep the values of the last start.

Environment:
  NGINX_PROGRAM       nginx to use instead of the installed one
  NGINX_JS_ENGINE     qjs runs the gateway's scripts with QuickJS (needs njs 1.0.1 or later)`

export interface ShapeValues {
  readonly data?: string | undefined
  readonly nodes?: string | undefined
  readonly 'write-mode'?: string | undefined
  readonly 'base-port'?: string | undefined
  readonly 'in-memory'?: boolean | undefined
  readonly 'no-nginx'?: boolean | undefined
  readonly 'on-disk'?: boolean | undefined
  readonly 'with-nginx'?: boolean | undefined
  readonly compiler?: string | undefined
  readonly tls?: boolean | undefined
  readonly machine?: string | undefined
}

const NODES_MAX = 9

/**
 * Combines the options with `defaults`, or else with those of the last start.
 * @throws UsageError
 */
export function wantedPlace(values: ShapeValues, defaults?: Shape): Place {
  const directory = clusterDirectory(values.data ?? defaultDirectory())
  const last = defaults ?? savedPlace(directory)?.shape ?? DEFAULT_SHAPE
  const shape: Shape = {
    ...last,
    nodes: whole(values.nodes, last.nodes, { name: '--nodes', min: 1, max: NODES_MAX }),
    basePort: whole(values['base-port'], last.basePort, {
      name: '--base-port',
      min: 1,
      max: 64_000,
    }),
    writeMode: writeMode(values['write-mode'] ?? last.writeMode),
    inMemory: values['in-memory'] ?? (last.inMemory && !values['on-disk']),
    nginx: !values['no-nginx'] && (values['with-nginx'] ?? last.nginx),
    compiler: compilerMode(values.compiler ?? last.compiler),
    peers: values.tls === undefined ? last.peers : 'tls',
    machine: values.machine === undefined ? last.machine : machineOf(values.machine),
  }
  return placeOf(directory, shape)
}

/** The real path of a cluster's directory, or null if it does not exist. */
export function existingDirectory(given: string | undefined): string | null {
  const directory = resolve(given ?? defaultDirectory())
  return existsSync(directory) ? realpathSync(directory) : null
}

/** @throws Error if there is no cluster */
export function existingPlace(given: string | undefined): Place {
  const directory = existingDirectory(given)
  const place = directory === null ? null : savedPlace(directory)
  if (place !== null) return place
  const wanted = directory ?? resolve(given ?? defaultDirectory())
  const command = clusterCommand(wanted, 'up')
  throw new Error(`there is no cluster in ${wanted}: create one with "${command}"`)
}

function compilerMode(text: string): Shape['compiler'] {
  if (text === 'auto' || text === 'manual' || text === 'none') return text
  throw new UsageError(`--compiler must be auto, manual or none, not "${text}"`)
}

function writeMode(text: string): Shape['writeMode'] {
  if (text === 'proxy' || text === 'redirect') return text
  throw new UsageError(`--write-mode must be proxy or redirect, not "${text}"`)
}
