/**
 * Compares the needs of pushed files (host-needs.ts) with this host: before a push, for its warnings, and afterwards, for as
 * long as nginx runs the files.
 */

import { createSocket } from 'node:dgram'
import { existsSync, lstatSync, realpathSync, statSync } from 'node:fs'
import { isIPv6 } from 'node:net'
import { basename, dirname, join } from 'node:path'
import { run } from '../../../host/programs.ts'
import { propertyOf } from '../../../host/systemd.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { filesOfDump } from '../../../nginx/config/dump.ts'
import { normalAddress } from '../../../nginx/config/listen.ts'
import type { BoundAddress } from '../../../nginx/host-listeners.ts'
import { type HostListener, listenersAt, listenersOfHost } from '../../../nginx/host-listeners.ts'
import type { LinkPaths } from '../../../nginx/mirrored-test.ts'
import type { NginxControl } from '../../../nginx/nginx-control.ts'
import { installationPaths, isWithin } from '../../../platform/settings/installation-paths.ts'
import type { HostDifference, HostNeed } from '../api-types.ts'
import { distinctNeeds, needsOf } from './host-needs.ts'

export interface ComparedHost {
  readonly nginx: Pick<NginxControl, 'masterPid' | 'pathOf'>
  /** The directory of the agent's sockets, which only one group may enter; null if raft-nginx is not installed. */
  readonly socketDirectory: string | null
  /** The pid file that systemd waits for when it starts nginx; null if there is none. */
  unitPidFile(): string | null
}

interface Inspection extends ComparedHost {
  listeners(): Promise<readonly HostListener[]>
}

/** Returns what is wrong, as a sentence without its subject, the host. Null: the host meets the need. */
type Comparison = (need: HostNeed, host: Inspection) => Promise<string | null> | string | null

/** @param folder of nginx's main file */
export function comparedHost(nginx: ComparedHost['nginx'], folder: string): ComparedHost {
  const places = installationPaths('')
  const isInstalled = folder === places.nginx
  const hasSystemd = isInstalled && existsSync('/run/systemd/system')
  return {
    nginx,
    socketDirectory: isInstalled ? places.run : null,
    unitPidFile() {
      const file = hasSystemd ? propertyOf('nginx.service', 'PIDFile') : ''
      return file.startsWith('/') ? file : null
    },
  }
}

export async function differencesOf(
  needs: readonly HostNeed[],
  host: ComparedHost,
): Promise<HostDifference[]> {
  let listeners: Promise<HostListener[]> | undefined
  const inspection: Inspection = {
    ...host,
    listeners: () => (listeners ??= listenersOfHost(host.nginx.masterPid())),
  }
  const differences: HostDifference[] = []
  for (const need of needs) {
    // A newer command may ask about other kinds.
    const text = await COMPARISONS.get(need.kind)?.(need, inspection)
    if (text) differences.push({ kind: need.kind, text })
  }
  return differences
}

const compareAddress: Comparison = async ({ values: [address = ''], source }) =>
  (await canBind(address)) ? null : `lacks the address ${address}, for ${source}`

const comparePath: Comparison = ({ values: [name = ''], source }, { nginx }) => {
  const path = nginx.pathOf(name)
  return existsSync(path) ? null : `lacks ${path}, for ${source}`
}

const comparePort: Comparison = async ({ values, source }, host) => {
  const [transport, address = '', port] = values
  const socket = {
    transport: transport === 'udp' ? 'udp' : 'tcp',
    address,
    port: Number(port),
  } as const
  const others = listenersAt(socket, await host.listeners())
  const isTaken = others.length > 0 && others.every(({ isOfNginx }) => !isOfNginx)
  return isTaken ? `has another program on port ${port}, which ${source} needs` : null
}

const compareBackend: Comparison = async ({ values: [name = '', port], source }, host) => {
  const listeners = await host.listeners()
  const addresses = name === 'localhost' ? ['127.0.0.1', '::1'] : [normalAddress(name)]
  const isServed = (address: string) =>
    (['tcp', 'udp'] as const).some(
      transport => listenersAt({ transport, address, port: Number(port) }, listeners).length > 0,
    )
  return addresses.some(isServed) ? null : `has no program on ${name}:${port}, for ${source}`
}

const compareUser: Comparison = ({ values: [user = '', group = ''], source }, host) => {
  const groups = run('id', ['-G', '--', user])
  if (!groups.ok) return `lacks the user ${user}, for ${source}`
  const entry = run('getent', ['group', '--', group])
  if (!entry.ok) return `lacks the group ${group}, for ${source}`

  const { socketDirectory } = host
  const gid = socketDirectory && parsedOrNull(() => statSync(socketDirectory).gid)
  const gids = [entry.text.split(':')[2], ...groups.text.trim().split(' ')]
  if (gid === null || user === 'root' || gids.includes(`${gid}`)) return null
  return `was set up for another group than that of ${source}, so nginx cannot reach the agent: with that file in place, run "sudo raft-nginx host refresh" there`
}

const comparePidFile: Comparison = ({ values: [name = ''], source }, host) => {
  const expected = host.unitPidFile()
  if (expected === null || realPath(expected) === realPath(host.nginx.pathOf(name))) return null
  return `could not start nginx with ${source}: its nginx.service waits for ${expected}`
}

const COMPARISONS: ReadonlyMap<string, Comparison> = new Map([
  ['address', compareAddress],
  ['path', comparePath],
  ['port', comparePort],
  ['backend', compareBackend],
  ['user', compareUser],
  ['pid', comparePidFile],
])

/** The kernel is asked as nginx would ask it, so that `ip_nonlocal_bind` allows a floating address. Nothing is sent. */
function canBind(address: string): Promise<boolean> {
  return new Promise(resolve => {
    const socket = createSocket(isIPv6(address) ? 'udp6' : 'udp4')
    const end = (result: boolean) => socket.close(() => resolve(result))
    socket.once('error', () => end(false)).bind(0, address, () => end(true))
  })
}

/** The file itself may be missing. */
function realPath(file: string): string {
  return join(parsedOrNull(() => realpathSync(dirname(file))) ?? dirname(file), basename(file))
}

// Follows what the files that nginx runs need of this host, cheaply enough to be asked every few seconds.

/** The needs of each file that nginx reads, by its path, without the compiler's files. */
export type NeedsByFile = ReadonlyMap<string, readonly HostNeed[]>

/** These hardly change once they are met, and most take another program to compare. */
const LASTING = new Set(['user', 'pid', 'port'])

export function compiledLinkOf({ mainFile }: LinkPaths): string {
  return join(dirname(mainFile), 'raft-compiled')
}

/** @param dump output of `nginx -T` */
export function needsInDump(dump: string, paths: LinkPaths): NeedsByFile {
  const link = compiledLinkOf(paths)
  const compiled = [link, parsedOrNull(() => dirname(realpathSync(link))) ?? link]
  const files = [...filesOfDump(dump)].filter(
    ([path]) => !compiled.some(folder => isWithin(path, folder)),
  )
  // A file of a pushed directory is named without its release.
  const nameOf = (path: string) =>
    isWithin(path, paths.workDirectory) ? path.split('/').slice(-2).join('/') : path
  return new Map(files.map(([path, text]) => [path, needsOf(text, nameOf(path))]))
}

export class RunningNeeds {
  /** The TCP sockets of all files. */
  readonly listens: readonly BoundAddress[]
  readonly #files: readonly string[]
  readonly #since = Date.now()
  #needs: readonly HostNeed[]

  /** @param isFollowed by its path, whether config sync answers for a file */
  constructor(all: NeedsByFile, isFollowed: (path: string) => boolean) {
    this.listens = [...all.values()]
      .flat()
      .flatMap(({ kind, values: [transport, address = '', port] }) =>
        kind === 'port' && transport === 'tcp' ? { address, port: Number(port) } : [],
      )
    this.#files = [...all.keys()].filter(path => isFollowed(path) && all.get(path)?.length)
    this.#needs = distinctNeeds(this.#files.flatMap(path => all.get(path) ?? []))
  }

  /** Whether somebody has edited or removed one of the files on this host. */
  get isOutdated(): boolean {
    return this.#files.some(path => {
      const changedAt = parsedOrNull(() =>
        Math.max(lstatSync(path).ctimeMs, statSync(path).ctimeMs),
      )
      return changedAt === null || (changedAt > this.#since + 1 && changedAt <= Date.now())
    })
  }

  async unmetOn(host: ComparedHost): Promise<string[]> {
    const differences = await differencesOf(this.#needs, host)
    const unmet = new Set(differences.map(({ kind }) => kind))
    this.#needs = this.#needs.filter(({ kind }) => !LASTING.has(kind) || unmet.has(kind))
    return differences.map(({ text }) => `this host ${text}`)
  }
}
