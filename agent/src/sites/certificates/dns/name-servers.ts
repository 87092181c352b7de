/**
 * Does the DNS lookups of the shipped DNS hook (`hook-main.ts`). It finds the zone and the
 * authoritative name servers of a challenge's TXT record, and waits until they serve the new value.
 * The name servers are asked directly, because a resolver would answer from its cache.
 */

import { Resolver } from 'node:dns/promises'
import { codeOf } from '../../../lib/os/files.ts'
import { waitFor } from '../../../lib/os/wait.ts'

/**
 * Every DNS name must match this pattern, even the target of a CNAME. The names are passed to
 * acme.sh or lexicon, which put them into commands.
 */
export const DNS_NAME = /^(?=.{1,253}$)\w[\w-]*(?:\.\w[\w-]*)+$/

const QUERY = { timeout: 2_000, tries: 2 }
const NO_RECORD = ['ENODATA', 'ENOTFOUND']
const ALIASES_MAX = 8
const POLL_MS = 1_000
/**
 * A name server that does not respond may only be slow, so it is asked this many times. After that
 * it is ignored, because the CA would also skip it and ask another name server.
 */
const SILENT_ROUNDS = 3

export interface DnsRecord {
  /** The record's name after following all CNAMEs, without the final dot. */
  readonly name: string
  readonly zone: string
  readonly servers: readonly { readonly host: string; readonly address: string }[]
}

function resolverAt(address: string | null): Resolver {
  const resolver = new Resolver(QUERY)
  if (address !== null) resolver.setServers([address])
  return resolver
}

/**
 * Finds where the TXT record for a challenge belongs.
 * @param resolverAddress the resolver to ask, or null for the system's resolver
 * @throws Error for the operator
 */
export async function findRecord(
  challengeName: string,
  resolverAddress: string | null,
): Promise<DnsRecord> {
  const resolver = resolverAt(resolverAddress)
  const lookup: Lookup = (type, name) =>
    resolver.resolve(name, type).then(
      found => (found as string[]).map(entry => entry.toLowerCase()),
      error => {
        if (NO_RECORD.includes(codeOf(error) ?? '')) return []
        const advice = 'check the resolver of this host, or set DNS_HOOK_RESOLVER'
        throw new Error(`cannot look up ${type} of ${name} (${codeOf(error)}): ${advice}`)
      },
    )

  const name = await followAliases(lookup, challengeName)
  // The zone is the longest suffix of the name that has NS records.
  const labels = name.split('.')
  for (const zone of labels.slice(0, -1).map((_, start) => labels.slice(start).join('.'))) {
    // A CNAME is not a zone: a query for its NS records would return the NS records of its target.
    const hosts = (await lookup('CNAME', zone)).length > 0 ? [] : await lookup('NS', zone)
    if (hosts.length === 0) continue
    const servers = (await Promise.all(hosts.map(host => addressesOf(lookup, host)))).flat()
    if (servers.length > 0) return { name, zone, servers }
    throw new Error(`no name server of ${zone} has an address: ${hosts.join(', ')}`)
  }
  throw new Error(
    `${name} is in no zone that the resolver knows: check the name, or set DNS_HOOK_RESOLVER`,
  )
}

type Lookup = (type: 'CNAME' | 'NS' | 'A' | 'AAAA', name: string) => Promise<string[]>

/**
 * Returns the name at which the TXT record must be created. A CA follows CNAMEs, so that name is
 * the last target of the CNAMEs. A wildcard CNAME is not followed: once the TXT record exists, the
 * wildcard no longer applies to its name.
 */
async function followAliases(lookup: Lookup, challengeName: string): Promise<string> {
  let name = challengeName
  for (let count = 0; count <= ALIASES_MAX; count++) {
    const [target] = await lookup('CNAME', name)
    if (target === undefined) return name
    // A made-up sibling name has a CNAME only if there is a wildcard.
    const [wildcardTarget] = await lookup('CNAME', name.replace(/^[^.]+/, '_no-such-name'))
    if (target === wildcardTarget) return name
    if (!DNS_NAME.test(target)) throw new Error(`the CNAME of ${name} is not a plain host name`)
    name = target
  }
  throw new Error(`${challengeName} leads through more than ${ALIASES_MAX} CNAME records`)
}

async function addressesOf(lookup: Lookup, host: string): Promise<DnsRecord['servers']> {
  const found = await Promise.all(
    (['A', 'AAAA'] as const).map(type => lookup(type, host).catch(() => [])),
  )
  return found.flat().map(address => ({ host, address }))
}

/** The host names of the name servers, by whether they serve the value. */
interface ServersByResult {
  readonly having: readonly string[]
  readonly lacking: readonly string[]
  /** The name servers that respond at none of their addresses. */
  readonly silent: readonly string[]
}

/** Asks every name server whether the TXT record has this value. */
export async function askNameServers(
  { name, servers }: DnsRecord,
  value: string,
): Promise<ServersByResult> {
  const answers = await Promise.all(
    servers.map(({ address }) =>
      resolverAt(address)
        .resolveTxt(name)
        .then(
          texts => texts.some(parts => parts.join('') === value),
          error => (NO_RECORD.includes(codeOf(error) ?? '') ? false : null),
        ),
    ),
  )

  const hostsAnswering = (answer: boolean | null) => [
    ...new Set(servers.filter((_, index) => answers[index] === answer).map(({ host }) => host)),
  ]
  const having = hostsAnswering(true)
  const lacking = hostsAnswering(false)
  const silent = hostsAnswering(null).filter(host => ![...having, ...lacking].includes(host))
  return { having, lacking, silent }
}

/**
 * Waits until the name servers have the value.
 * @param cause the tool's error message, if it has failed
 * @throws Error for the operator
 */
export async function waitForValue(
  record: DnsRecord,
  value: string,
  waitMs: number,
  cause: string | null,
): Promise<void> {
  let rounds = 0
  const isPublished = ({ having, lacking }: ServersByResult) =>
    having.length > 0 && lacking.length === 0
  const read = () => askNameServers(record, value)
  const limitOf = (answers: ServersByResult): number => {
    rounds = isPublished(answers) ? rounds + 1 : 0
    return rounds >= (answers.silent.length === 0 ? 1 : SILENT_ROUNDS) ? 0 : waitMs
  }
  const startedAt = performance.now()
  const last = await waitFor({
    first: await read(),
    read,
    waitMs: limitOf,
    pollMs: POLL_MS,
    startedAt,
  })
  if (!isPublished(last))
    throw new Error(cause ?? `after ${waitMs / 1000} s, ${timeoutText(record, last)}`)
}

function timeoutText({ zone }: DnsRecord, { having, lacking, silent }: ServersByResult): string {
  if (lacking.length === 0) {
    return `no name server of ${zone} answers on port 53 (${silent[0]}): check the firewall of this host`
  }
  return having.length > 0
    ? `${lacking[0]} still lacks the record: check the zone's transfers, or raise DNS_HOOK_WAIT`
    : `no name server of ${zone} has the record (${lacking[0]}): check that the credentials may change this zone, or raise DNS_HOOK_WAIT`
}
