/**
 * Recognizes the columns of an imported address list (`deny import`, `allow import`) by their
 * titles. The keys of JSON objects count as columns too. Each known title has a role: `src_ip` and
 * `CIDR` have the role `address`, and `valid_until` has the role `end`. meaning.ts interprets the
 * cells by their roles.
 */

import { mayBeLength, mayBeSwitch, mayBeTime } from '../cell-values.ts'
import { startsWithAddress } from './spellings.ts'

/** One line, row or object of a list. */
export interface Item {
  /** The item's position in the file, such as `line 7`. */
  readonly place: string
  /** The cells that are not empty. A column may have several values. */
  readonly cells: readonly Cell[]
  /** The reason why the item cannot be read. */
  readonly fault?: string | undefined
  /** The reason why the item looks like a mistake. */
  readonly warning?: string | undefined
  /** True if the program that the file was made for reads `203.0.113.7/24` as `203.0.113.0/24`. */
  readonly dropsHostBits?: boolean
}

export type Cell = readonly [title: string, value: string]

/**
 * Takes patterns separated by white space, and returns a regular expression that matches a whole
 * text against any of them.
 */
const anyOf = (patterns: string): RegExp =>
  new RegExp(`^(?:${patterns.trim().replace(/\s+/g, '|')})$`)

/**
 * The column titles for each role. The patterns match titles that `normalizeTitle` has normalized.
 */
const ROLES = {
  address: anyOf(`
    value ips? (?:ip|ipv4|ipv6)?addr(?:ess(?:es)?)? ipv[46] (?:ip|ipv4|ipv6|address|network)?(?:cidrs?|prefix(?:es)?|ranges?)
    cidrblock (?:ip)?networks? netblock subnets? (?:src|source|client|remote|dst)ip iocvalue indicator
    cloudfront\\w+iplist hubprefixes webhooks`),
  /** `first` and `last` are the two ends of an address range. */
  first: anyOf(
    '(?:start|first|from|begin)(?:ip|ipaddress|address)? (?:ip|range|iprange)(?:start|from)',
  ),
  last: anyOf('(?:end|last|to)(?:ip|ipaddress|address)? (?:ip|range|iprange)(?:end|to)'),
  /** A prefix length or a netmask. */
  length: anyOf(
    '(?:prefix|mask|cidr)?len(?:gth)? (?:net|subnet|network)?mask (?:mask|prefix)?bits',
  ),
  reason: anyOf(
    'reason scenario comments? notes? remarks? description sblid malware(?:printable)?',
  ),
  /** The expiry, as a time or a duration. */
  end: anyOf('duration for expir(?:ation|es|y)(?:at|on|date)? (?:valid)?until'),
  action: anyOf('type action mode policy'),
  status: anyOf('status state'),
  enabled: anyOf('(?:is)?(?:enabled|active)'),
  disabled: anyOf('(?:is)?(?:disabled|inactive|deleted)'),
  /** CrowdSec's type of target, such as `Ip`, `Range` or `Country`. */
  scope: anyOf('scope'),
  /** CrowdSec marks the decisions that it does not enforce as simulated. */
  simulated: anyOf('simulated'),
  /** ThreatFox's type of indicator, such as `ip:port` or `domain`. */
  iocType: anyOf('ioctype'),
  /**
   * These columns only describe an entry, for example the owner of the address, or the date of its
   * listing. They never change which addresses are imported.
   */
  describes: anyOf(`
    id uuid (?:alert|ioc)id source origin machine name label set tags? categor(?:y|ies) e?mail owner org(?:anization)? isp
    country(?:code|name)? cc alpha2code continent region(?:id)? city postal(?:code)? zip(?:code)? rir registry
    as(?:n|name|number)? hostname domain usagetype (?:ip|ipaddress)?version (?:dst|tcp|udp)?ports? ticket
    (?:abuse)?confidence(?:score|level)? attacks (?:events|hit|report)count hits (?:total)?reports score
    (?:first|last)(?:seen|online|reported)(?:at|utc)? (?:created?|creation|generated|(?:last)?updated|modified|added)(?:at|on|by|date|time|timestamp)?
    date(?:added|created|updated|modified)? timestamp c2status threattype fkmalware malware(?:alias|malpedia) iscompromised reference anonymous reporter
    (?:system)?service networkbordergroup networkfeatures platform cloud changenumber synctoken etag success
    provider cloudname arn locktoken product perimeter servicearea(?:displayname)? urls expressroute`),
}

export type ColumnRole = keyof typeof ROLES

/** Normalizes a title, so that `First Seen`, `first_seen` and `firstSeen` are equal. */
export function normalizeTitle(title: string): string {
  return title.toLowerCase().replace(/[^\p{L}\p{N}]/gu, '')
}

const roleCache = new Map<string, ColumnRole | null>()
const ROLE_CACHE_MAX = 1000

/** Returns the role of a column, or null if its title is unknown. */
export function columnRole(title: string): ColumnRole | null {
  const found = roleCache.get(title)
  if (found !== undefined) return found
  const word = normalizeTitle(title)
  const role = (Object.keys(ROLES) as ColumnRole[]).find(name => ROLES[name].test(word)) ?? null
  if (roleCache.size < ROLE_CACHE_MAX) roleCache.set(title, role)
  return role
}

/**
 * Returns true if a cell of an unknown column could change which addresses are meant, or until
 * when. Both the title and the value must suggest that, as in `ttl: 3600`.
 */
export function mayAffectMeaning([title, value]: Cell, { cells }: Item): boolean {
  const word = normalizeTitle(title)
  // A `bits` or `size` column may hold the prefix length. It is harmless if the item is already
  // written as a network, such as `192.0.2.0/24`.
  if (/^(?:bits|size)$/.test(word)) return mayBeLength(value) && !cells.some(isNetwork)
  if (/mask|prefix|cidr|^upto$/.test(word)) return mayBeLength(value) || startsWithAddress(value)
  if (/expir|until|ttl$/.test(word)) return mayBeTime(value) || mayBeSwitch(value)
  const isCondition = /enabled|disabled|except|exclu|negat|invert/.test(word)
  return isCondition && (mayBeSwitch(value) || startsWithAddress(value))
}

/** Returns true if the cell makes its item a network or a range rather than a single address. */
function isNetwork([title, value]: Cell): boolean {
  const role = columnRole(title)
  if (role === 'last' || role === 'length') return true
  return role === 'address' && (startsWithAddress(value) ? /[/-]/.test(value) : mayBeLength(value))
}

/** The patterns for the known values of cells. They match text in lower case. */
export const CELL_WORDS = {
  deny: anyOf(
    'ban(?:ned)? den(?:y|ied) block(?:ed)? drop reject (?:black|block|deny)_?list(?:ed)?',
  ),
  allow: anyOf('allow(?:ed)? accept permit (?:white|allow)_?list(?:ed)?'),
  /** These are actions of other products that neither ban nor allow an address. */
  otherAction: anyOf('captcha (?:js_|managed_)?challenge throttle log count monitor'),
  /** These values of a `type` column name a form of address, not an action. */
  family: anyOf('ip(?:v[46])? cidr range network address'),
  yes: anyOf('true yes y on 1'),
  no: anyOf('false no n off 0'),
  /**
   * These statuses mean that the entry applies. `offline` is among them, because lists of botnets
   * keep their offline servers.
   */
  listed: anyOf('enabled active on online offline allocated assigned ga ok success'),
  unlisted: anyOf('disabled inactive deactivated off expired deleted removed available reserved'),
  never: anyOf('never permanent forever none -'),
}
