/** What the compiler finds out about its host for sites. */

import { existsSync, readlinkSync, realpathSync, renameSync, rmSync, statSync } from 'node:fs'
import { isIP } from 'node:net'
import { networkInterfaces } from 'node:os'
import { basename, dirname, join } from 'node:path'
import { readOrEmpty } from '../../../lib/os/quiet-reads.ts'
import { bracketed } from '../../../lib/os/sockets.ts'
import { ROOT_FILES } from '../../../lib/os/trusted-roots.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { HTTP2_TEXT, http2FileIn, type Protocols, protocolsOf } from '../../../nginx/http2-file.ts'
import { writeDurable } from '../../../nginx/linked-directories.ts'
import type { LinkPaths } from '../../../nginx/mirrored-test.ts'
import { bootId } from '../../../nginx/nginx-processes.ts'
import type { Config } from '../../../platform/settings/config.ts'
import type { HostFacts, HostQuestions } from '../site-renderer.ts'

/** The facts that depend on the installed or the running nginx. */
export type NginxFacts = Pick<
  HostFacts,
  'http2' | 'hasHttp3' | 'listeners' | 'capacity' | 'streamModule' | 'pageKb'
>

/** @param folder of nginx's main file */
export function hostFacts(
  { directories, hostNames, hasStreams }: HostQuestions,
  { roots }: Config['sites'],
  folder: string,
): Omit<HostFacts, keyof NginxFacts | 'agentPorts'> {
  return {
    hasIpv6: existsSync('/proc/net/tcp6'),
    ownAddresses: hasStreams ? addressesOfHost() : [],
    hasTraffic: countsTraffic(join(folder, 'snippets/raft-nginx/traffic-only.conf')),
    roots: ROOT_FILES.find(existsSync) ?? ROOT_FILES[0],
    resolvers: resolvers(),
    addresses: addressesOf(hostNames),
    directories: directoryFaults(directories, roots),
  }
}

export function addressesOfHost(): string[] {
  const interfaces = Object.values(parsedOrNull(networkInterfaces) ?? {})
  const all = interfaces.flatMap(addresses => addresses ?? [])
  // A backend cannot be a link-local address, and each container adds one.
  return all.flatMap(({ address, scopeid }) => (scopeid ? [] : address)).sort()
}

/** Equal for processes that share their ports. */
export function networkOfHost(): string {
  return `${bootId()} ${parsedOrNull(() => readlinkSync('/proc/self/ns/net')) ?? process.pid}`
}

function wordsOfLines(file: string): string[][] {
  return readOrEmpty(file)
    .split('\n')
    .map(line => line.replace(/#.*/, '').trim().split(/\s+/))
}

function resolvers(): string[] {
  const found = wordsOfLines('/etc/resolv.conf').flatMap(([key, address = '']) =>
    key === 'nameserver' && isIP(address) && !address.includes('%') ? bracketed(address) : [],
  )
  return found.length > 0 ? found : ['127.0.0.1']
}

/** From /etc/hosts; IPv4 if the name has both. */
function addressesOf(names: readonly string[]): Record<string, string> {
  const lines = names.length === 0 ? [] : wordsOfLines('/etc/hosts')
  const usable = lines.filter(([address = '']) => isIP(address) && !address.includes('%'))
  usable.sort(([a = ''], [b = '']) => isIP(a) - isIP(b))
  return Object.fromEntries(
    names.flatMap(name => {
      const address = usable.find(words => words.includes(name, 1))?.[0]
      return address === undefined ? [] : [[name, bracketed(address)]]
    }),
  )
}

/** Symbolic links are followed. */
function directoryFaults(
  directories: readonly string[],
  roots: readonly string[],
): HostFacts['directories'] {
  const allowed = directories.length === 0 ? [] : roots.map(root => join(realPath(root), '/'))
  return Object.fromEntries(
    directories.flatMap((directory): [string, 'outside' | 'missing'][] => {
      const path = join(realPath(directory), '/')
      if (!allowed.some(root => path.startsWith(root))) return [[directory, 'outside']]
      return existsSync(path) ? [] : [[directory, 'missing']]
    }),
  )
}

/** As far as it exists. */
function realPath(path: string): string {
  return (
    parsedOrNull(() => realpathSync.native(path)) ?? join(realPath(dirname(path)), basename(path))
  )
}

/** Rendered without `traffic.directory`, the snippet has only comments. */
function countsTraffic(snippet: string): boolean {
  return /^include /m.test(readOrEmpty(snippet))
}

// Knows how this host's nginx turns on HTTP/2 and whether it has HTTP/3. Keeps the file of nginx/http2-file.ts only while nginx can read it.

interface Seen {
  readonly master: number | null
  /** when the binary has last changed */
  readonly changedAt: number | null
  readonly protocols: Protocols
}

export class Http2Keeper {
  readonly file: string
  readonly #binary: string
  #seen: Seen | null = null

  constructor({ binary, workDirectory }: LinkPaths) {
    this.#binary = binary
    this.file = http2FileIn(workDirectory)
  }

  /** @param master process id; null: nginx does not run */
  look(master: number | null): Protocols {
    const changedAt = parsedOrNull(() => statSync(this.#binary).ctimeMs)
    const last = this.#seen?.master === master ? this.#seen : null
    // A master that is older than the binary would refuse the directive.
    const isKnown =
      last?.changedAt === changedAt || (master !== null && last?.protocols.http2 === 'socket')
    const protocols = last !== null && isKnown ? last.protocols : protocolsOf(this.#binary)
    this.#seen = { master, changedAt, protocols }
    if (protocols.http2 !== 'server') rmSync(this.file, { force: true })
    else if (!existsSync(this.file)) {
      writeDurable(this.#staged(), HTTP2_TEXT, 0o600)
      renameSync(this.#staged(), this.file)
    }
    return protocols
  }

  /** Not matched by the pattern with which sites include the file. */
  #staged(): string {
    return this.file.replace(/\.conf$/, '.new')
  }
}
