/**
 * Replaces the host names in config sync's `upstream` blocks by their addresses, before the files are written for
 * nginx. nginx looks names up when it starts, and does not start at all if a name is gone from DNS. A single missing
 * name would take down every site.
 *
 *     server app.internal:8080;   →   server 10.0.0.7:8080; # app.internal
 */

import { readFileSync } from 'node:fs'
import { isIP } from 'node:net'
import { replaceDurablySync } from '../../../lib/os/files.ts'
import { bracketed } from '../../../lib/os/sockets.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import type { ReleaseFile, ReleaseFiles } from './release-files.ts'

/** Returns the addresses of a name, and throws if it has none. */
export type Lookup = (name: string) => Promise<readonly string[]>

type Addresses = Record<string, readonly string[]>

export interface ResolvedFiles {
  readonly files: ReleaseFiles
  /** The names that currently have no address. */
  readonly lost: readonly string[]
  /** Whether the files contain host names, whose addresses may change. */
  readonly hasNames: boolean
}

/**
 * Matches a `server` line as `upstreamBlock` writes it, and captures the name, the port and the
 * options.
 */
const SERVER = /^ {4}server ([^\s;:[\]]+)(:[0-9]+)?([^;]*);$/gm
/** A placeholder address, because nginx refuses an upstream without a server. */
const PLACEHOLDER_ADDRESS = '127.0.0.1:9'

export class UpstreamAddresses {
  readonly #file: string
  readonly #lookup: Lookup

  /** @param file stores the last known addresses, so that they survive a restart */
  constructor(file: string, lookup: Lookup) {
    this.#file = file
    this.#lookup = lookup
  }

  /**
   * Returns the files with addresses in place of names. A name that no longer resolves keeps its
   * last addresses. A name that never resolved becomes a backend that is marked `down`.
   */
  async resolve(files: ReleaseFiles): Promise<ResolvedFiles> {
    const texts = new Map(
      [...files]
        .filter(([path]) => path.startsWith('upstreams/'))
        .map(([path, { bytes }]) => [path, bytes.toString('utf8')]),
    )
    const names = new Set([...texts.values()].flatMap(namesIn))
    if (names.size === 0) return { files, lost: [], hasNames: false }

    // Without a readable file, names without an address are down until they resolve.
    const last: Addresses = parsedOrNull(() => JSON.parse(readFileSync(this.#file, 'utf8'))) ?? {}
    const addresses: Addresses = {}
    const lost: string[] = []
    // The lookups run in parallel, because a failing one may take seconds.
    const lookups = [...names].map(
      async name => [name, await this.#lookup(name).catch(() => [])] as const,
    )
    for (const [name, found] of await Promise.all(lookups)) {
      if (found.length === 0) lost.push(name)
      const known = found.length > 0 ? [...new Set(found)].sort() : last[name]
      if (known !== undefined) addresses[name] = known
    }

    const text = JSON.stringify(addresses)
    if (text !== JSON.stringify(last)) replaceDurablySync(this.#file, text, 0o644)
    const resolved = new Map(files)
    for (const [path, text] of texts) {
      const bytes = Buffer.from(withAddresses(text, addresses))
      resolved.set(path, { ...(files.get(path) as ReleaseFile), bytes })
    }
    return { files: resolved, lost, hasNames: true }
  }
}

function namesIn(text: string): string[] {
  return [...text.matchAll(SERVER)]
    .map(([, name = '']) => name)
    .filter(name => isIP(name) === 0 && name !== 'unix')
}

/** Writes one `server` line for each address, as nginx does for a name. */
function withAddresses(text: string, addressesByName: Addresses): string {
  return text.replace(SERVER, (line, name: string, port = '', options = '') => {
    if (isIP(name) !== 0 || name === 'unix') return line
    const addresses = Object.hasOwn(addressesByName, name) ? (addressesByName[name] ?? []) : []
    if (addresses.length === 0)
      return `    server ${PLACEHOLDER_ADDRESS} down; # ${name} has no address`
    return addresses
      .map(address => `    server ${bracketed(address)}${port}${options}; # ${name}`)
      .join('\n')
  })
}
