/**
 * Looks up host names as the system does, but without occupying a thread while a name server is
 * silent. Node.js runs only two `getaddrinfo` calls at a time, so two names of a silent zone would
 * hold up every other lookup of the process.
 *
 * The name servers are therefore asked directly, with the search domains of /etc/resolv.conf.
 * `getaddrinfo` gets the names in /etc/hosts, and those that DNS has declined: other sources, such
 * as mDNS, may know them.
 */
import type { LookupAddress } from 'node:dns'
import { lookup, Resolver } from 'node:dns/promises'
import { readFileSync } from 'node:fs'
import { isIP } from 'node:net'
import { parsedOrNull } from '../pure/parsed-or-null.ts'
import { codeOf } from './files.ts'
import { oneAtATime } from './one-at-a-time.ts'

const QUERY = { timeout: 2_000, tries: 2 }
/** How long the content of the system's files is reused. */
const FILES_MS = 1_000

/** What a lookup needs of the host. */
export interface NameSources {
  /** Returns the content of /etc/hosts or /etc/resolv.conf. */
  read(file: 'hosts' | 'resolv.conf'): string
  resolver(): Pick<Resolver, 'resolve4' | 'resolve6'>
  getaddrinfo(host: string): Promise<LookupAddress[]>
}

const files = new Map<string, { readonly text: string; readonly readAt: number }>()
/** A call for a declined name may be slow. One at a time leaves a thread to the rest of the process. */
const inTurn = oneAtATime()

const THIS_HOST: NameSources = {
  read(file) {
    const known = files.get(file)
    if (known && performance.now() - known.readAt < FILES_MS) return known.text
    const text = parsedOrNull(() => readFileSync(`/etc/${file}`, 'utf8')) ?? ''
    files.set(file, { text, readAt: performance.now() })
    return text
  },
  resolver: newResolver,
  getaddrinfo: host => lookup(host, { all: true }),
}

/** A new resolver follows /etc/resolv.conf, and has no cached answers. */
export function newResolver(): Resolver {
  return new Resolver(QUERY)
}

/** Whether an error says that a name does not exist or has no such record, and not that its name server fails. */
export function isNoSuchName(error: unknown): boolean {
  return ['ENOTFOUND', 'ENODATA'].includes(codeOf(error) ?? '')
}

/**
 * Returns the addresses of a host. DNS is asked for IPv6 only if the name has no IPv4 address.
 * @param host with a final dot, it gets no search domain
 * @throws an error for which `isNoSuchName` holds only if no query has failed
 */
export async function lookUpHost(host: string, sources = THIS_HOST): Promise<LookupAddress[]> {
  const bare = host.replace(/\.$/, '')
  if (isIP(bare) !== 0 || isInHosts(bare, sources.read('hosts'))) return sources.getaddrinfo(bare)
  try {
    return await askNameServers(host, sources)
  } catch (error) {
    if (isTimeout(error)) throw error
    // While the name server fails, a wildcard in a search domain must not stand in for the name.
    const name = isNoSuchName(error) ? host : `${bare}.`
    return inTurn(() => sources.getaddrinfo(name)).catch(() => Promise.reject(error))
  }
}

async function askNameServers(host: string, sources: NameSources): Promise<LookupAddress[]> {
  const resolver = sources.resolver()
  const errors: unknown[] = []
  for (const name of searchedNames(host, sources.read('resolv.conf'))) {
    // As in glibc, a timeout ends the search, but the name itself is still tried.
    if (name !== host && errors.some(isTimeout)) continue
    try {
      return await addressesOf(name, resolver)
    } catch (error) {
      if (name === host && !isNoSuchName(error)) throw error
      errors.push(error)
    }
  }
  throw errors.find(isTimeout) ?? errors.find(error => !isNoSuchName(error)) ?? errors[0]
}

async function addressesOf(
  name: string,
  resolver: ReturnType<NameSources['resolver']>,
): Promise<LookupAddress[]> {
  try {
    return (await resolver.resolve4(name)).map(address => ({ address, family: 4 }))
  } catch (error) {
    if (codeOf(error) !== 'ENODATA') throw error
    return (await resolver.resolve6(name)).map(address => ({ address, family: 6 }))
  }
}

/** Returns the names to ask for, in the order that resolv.conf(5) gives. */
function searchedNames(host: string, resolvConf: string): string[] {
  if (host.endsWith('.')) return [host]
  const lastValue = (line: RegExp): string | undefined => [...resolvConf.matchAll(line)].at(-1)?.[1]
  const domains = lastValue(/^(?:search|domain)[ \t]+([^#;\n]*)/gm)?.match(/[^\s.]\S*/g) ?? []
  const dotsMin = Number(lastValue(/^options[ \t].*\bndots:(\d+)/gm) ?? 1)
  const searched = domains.map(domain => `${host}.${domain}`)
  return host.split('.').length > dotsMin ? [host, ...searched] : [...searched, host]
}

function isInHosts(host: string, hosts: string): boolean {
  const name = host.replace(/\W/g, '\\$&')
  return new RegExp(`^[^#\\n]*[ \\t]${name}(?![^\\s#])`, 'im').test(hosts)
}

function isTimeout(error: unknown): boolean {
  return codeOf(error) === 'ETIMEOUT'
}
