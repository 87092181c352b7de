/**
 * Reads the settings file of the shipped DNS hook (`hook-main.ts`). Names that begin with
 * `DNS_HOOK_` configure the hook. All others become environment variables for acme.sh or lexicon:
 *
 *     DNS_HOOK_PROVIDER=dns_cf
 *     CF_Token=…
 *
 * Errors never quote a line, because it may hold a credential.
 */
import { isIP } from 'node:net'
import { userInfo } from 'node:os'
import { codeOf, decodeAsciiText, readPrivately } from '../../../lib/os/files.ts'
import { parseHostPort } from '../../../lib/os/sockets.ts'

const DEFAULT_FILE = '/etc/raft-nginx/dns-hook.env'
const SETTINGS_BYTES_MAX = 64 * 1024
const WAIT_SECONDS = 300
/**
 * The maximum of `DNS_HOOK_WAIT`. The agent kills a hook after 10 minutes, and acme.sh or lexicon
 * may already have used 2 minutes before the wait begins.
 */
const WAIT_SECONDS_MAX = 450
const OWN_PREFIX = 'DNS_HOOK_'
/** Matches `[export] NAME=value`, with the value in double quotes, single quotes or none. */
const LINE = /^(?:export\s+)?([A-Za-z_]\w*)\s*=\s*(?:"(.*)"|'(.*)'|([^"'].*|))$/

export interface Settings {
  readonly file: string
  /** The DNS provider, such as `dns_cf` for acme.sh or `cloudflare` for lexicon. */
  readonly provider: string
  /** The resolver's address, or null for the system's resolver. */
  readonly resolver: string | null
  /** How long the hook waits for the name servers to serve a new record. */
  readonly waitMs: number
  /** The environment variables for acme.sh or lexicon. */
  readonly variables: Readonly<Record<string, string>>
}

/** @throws Error for the operator */
export function readSettings({ DNS_HOOK_FILE: given }: NodeJS.ProcessEnv): Settings {
  const file = given || DEFAULT_FILE
  const errorInFile = (problem: string) => new Error(`${file}: ${problem}`)
  const {
    DNS_HOOK_PROVIDER: provider = '',
    DNS_HOOK_RESOLVER: resolver = null,
    DNS_HOOK_WAIT: wait = String(WAIT_SECONDS),
    ...variables
  } = parseLines(readSettingsFile(file), errorInFile)

  const unknown = Object.keys(variables).find(name => name.startsWith(OWN_PREFIX))
  if (unknown !== undefined) {
    throw errorInFile(
      `${unknown} is not a known setting; the settings are ${OWN_PREFIX}PROVIDER, ${OWN_PREFIX}RESOLVER and ${OWN_PREFIX}WAIT`,
    )
  }
  if (!/^\w{1,64}$/.test(provider)) {
    throw errorInFile(
      'DNS_HOOK_PROVIDER must name a provider, such as dns_cf for acme.sh or cloudflare for lexicon',
    )
  }
  if (resolver !== null && !isIP(resolver) && !isIP(parseHostPort(resolver)?.host ?? '')) {
    throw errorInFile('DNS_HOOK_RESOLVER must be an IP address, optionally with a port')
  }
  if (!/^[1-9][0-9]*$/.test(wait) || Number(wait) > WAIT_SECONDS_MAX) {
    throw errorInFile(`DNS_HOOK_WAIT must be a number of seconds from 1 to ${WAIT_SECONDS_MAX}`)
  }

  return { file, provider, resolver, waitMs: Number(wait) * 1000, variables }
}

function readSettingsFile(file: string): string {
  try {
    return decodeAsciiText(readPrivately(file, { bytesMax: SETTINGS_BYTES_MAX }))
  } catch (error) {
    if (codeOf(error) === 'ENOENT') {
      throw new Error(
        `${file} is missing: create it with DNS_HOOK_PROVIDER and the provider's credentials`,
      )
    }
    if (codeOf(error) !== 'EACCES') throw error
    throw new Error(`cannot read ${file}: run "sudo chown ${userInfo().username} ${file}"`)
  }
}

function parseLines(text: string, errorInFile: (problem: string) => Error): Record<string, string> {
  const lines = text.split(/\r\n|[\r\n]/).map(line => line.trim())
  const entries = lines.flatMap((line, index) => {
    if (line === '' || line.startsWith('#')) return []
    const [, name, double, single, bare] = (!line.includes('\0') && LINE.exec(line)) || []
    if (name === undefined) throw errorInFile(`line ${index + 1} is not NAME=value`)
    if (/\s#/.test(bare ?? '')) {
      throw errorInFile(
        `line ${index + 1}: put a comment on a line of its own, or the value in quotes`,
      )
    }
    return [[name, double ?? single ?? bare ?? ''] as const]
  })
  return Object.fromEntries(entries)
}
