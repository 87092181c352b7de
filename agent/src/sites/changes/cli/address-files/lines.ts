/**
 * Reads an imported address list that has no column titles, for read.ts. It knows the syntax of
 * nginx, Apache, iptables, ipset and several publishers. Each line is read alone, so files that
 * were joined may mix the formats. A line becomes items with titled cells:
 *
 *     deny 192.0.2.1; # spam   →   address=192.0.2.1, reason=spam
 *
 * A line in none of these formats begins with an address. The rest of it is a note, unless it could
 * change which addresses are meant:
 *
 *     192.0.2.1 failed logins     →  address=192.0.2.1, reason=failed logins
 *     192.0.2.0 255.255.255.0     →  address=192.0.2.0/255.255.255.0
 *     192.0.2.0 24                →  refused: 24 may be a prefix length or a count
 */

import { parsedOrNull } from '../../../../lib/pure/parsed-or-null.ts'
import { isOneAddress, parseNetwork } from '../../../model/network.ts'
import { CELL_WORDS, type Cell, type Item } from './columns.ts'
import { quoted, type TargetList } from './meaning.ts'
import { ADDRESS, DASH, startsWithAddress } from './spellings.ts'

type LineItem = Omit<Item, 'place'>

/** A pattern for a line, and the function that turns its match into items. */
type Format = readonly [RegExp, (match: readonly string[], list: TargetList) => LineItem[]]

const LINE_CHARS_MAX = 65_536
const RANGE = `${ADDRESS}${DASH}${ADDRESS}`

/** The lines that hold no entry. The first pattern matches comments, empty rows and `sep=`. */
const SKIPPED_LINES: readonly RegExp[] = [
  /^(?:[#;]|\/\/|[ ,"]*$|"?sep=)/,
  // Tor's exit-addresses file has these lines around each address.
  /^(?:ExitNode|Published|LastStatus|Downloaded|@type) /,
  // `ipset save` begins a set with this line.
  /^create \S+ (?:hash|bitmap):/,
  // An address registry's file has lines for its version, totals and AS numbers.
  /^(?:[\d.]+\|[a-z]+\||[a-z]+\|\*\||[a-z]+\|\w*\|asn\|)/,
  /^real_ip_(?:header|recursive) /,
  // These lines open and close nginx's `geo` block, and set its default. Other entries with the
  // value 0 are not skipped but refused, since they may be exceptions from a listed network.
  /^(?:geo (?:\$(?:binary_)?remote_addr )?\$\w+ ?\{|default 0;|\})$/,
  // Apache's `Order` matters only in a file that mixes allow and deny lines, and such a file is
  // refused anyway.
  /^(?:order (?:allow, ?deny|deny, ?allow)|<\/?require(?:all|any)>)$/i,
]

/** The known formats. The first match wins, and `readPlainLine` reads a line that matches none. */
const FORMATS: readonly Format[] = [
  [/^ExitAddress (\S+)/, ([, address = '']) => [{ cells: [['address', address]] }]],
  [/^([a-z]+)\|(\w*)\|ipv([46])\|([^|]+)\|(\d{1,10})\|\d*\|?(\w*)/, registryLine],
  [/^(?:ip6?tables )?-[AI] \S+ (?:\d+ )?(-.*)$/, iptablesRule],
  [/^(?:ipset )?(?:add|-A) (\S+) (\S+)(.*)$/, ipsetEntry],
  [/^((?:deny|allow|set_real_ip_from) (?!from )[^#]*)#?(.*)$/i, nginxLines],
  [/^(deny from|allow from|require not ip|require ip) ([^#]*)#?(.*)$/i, apacheLine],
  [
    /^require all (granted|denied)$/i,
    ([, word = ''], list) => accessRule(/^g/i.test(word) ? 'allow' : 'deny', ['all'], '', list),
  ],
  // An entry of nginx's `geo` block looks like `192.0.2.0/24 1;`.
  [
    /^([\da-f.:/-]+) 1; ?(?:#(.*))?$/i,
    ([, address = '', note = '']) => itemsWithNote([address], note),
  ],
  // This is an Emerging Threats rule for Suricata or Snort.
  [/^(?:alert|drop) \w+ \[([^\]]*)\] any -> (?:.*?msg: ?"([^"]*)")?/, suricataRule],
  // This is a line of eMule's ipfilter.dat.
  [new RegExp(String.raw`^(${RANGE}) ?, ?(\d{1,3}) ?,(.*)$`, 'i'), ipfilterLine],
  // This is PeerGuardian's P2P format.
  [
    /^(.*):([\d.]{7,15} ?- ?[\d.]{7,15})$/,
    ([, name = '', range = '']) => itemsWithNote([range], name),
  ],
  // This is a geofeed (RFC 8805).
  [
    new RegExp(String.raw`^(${ADDRESS}(?:/\d+)?),([A-Z]{2}|),([^,]*),([^,]*)(?:,[^,]*)?$`, 'i'),
    geofeed,
  ],
]

export function readLines(text: string, list: TargetList): Item[] {
  const lines = text.split('\n')
  const hasCounts = hasCountColumn(lines)
  return lines.flatMap((content, lineIndex) => {
    const place = `line ${lineIndex + 1}`
    if (content.length > LINE_CHARS_MAX)
      return { place, cells: [], fault: `the line has more than ${LINE_CHARS_MAX} characters` }
    return readLine(content.trim(), list, hasCounts).map(item => ({ place, ...item }))
  })
}

function readLine(content: string, list: TargetList, hasCounts: boolean): LineItem[] {
  if (/^\d[\d./]*$/.test(content)) return [{ cells: [['address', content]] }]
  const line = content.replace(/\s+/g, ' ')
  if (SKIPPED_LINES.some(pattern => pattern.test(line))) return []
  for (const [pattern, read] of FORMATS) {
    const match = pattern.exec(line)
    if (match !== null) return read(match, list)
  }
  return readPlainLine(content, hasCounts)
}

/**
 * Guesses whether a number after an address is a count in this file, as in the list IPsum, rather
 * than a prefix length. The numbers are taken as counts if most of them cannot be prefix lengths.
 */
function hasCountColumn(lines: readonly string[]): boolean {
  const rows = lines.slice(0, 1000).flatMap(line => {
    const [, address, number] = /^([\d.]+)[\t ,;|]+(\d+)\s*$/.exec(line) ?? []
    return address && number ? { address, number } : []
  })
  const networks = rows.filter(
    ({ address, number }) => fitsAsPrefixLength(address, number) || number === '32',
  )
  return 2 * networks.length < rows.length
}

/** Returns one item for each address, with the note as its reason. */
function itemsWithNote(
  addresses: readonly string[],
  note: string,
  extraCells: readonly Cell[] = [],
): LineItem[] {
  return addresses.map(address => ({
    cells: [['address', address], ['reason', note], ...extraCells],
  }))
}

/**
 * Reads a line of an address registry, such as `ripencc|DE|ipv4|192.0.2.0|256|20200101|assigned`.
 */
function registryLine(match: readonly string[]): LineItem[] {
  const [, registry = '', country = '', version, start = '', size = '', status] = match
  const more: Cell[] = [
    ['registry', registry],
    ['country', country],
    ['status', status || 'assigned'],
  ]
  if (version === '6') return itemsWithNote([`${start}/${size}`], country, more)
  // The size of an IPv4 block is a count, and not always a power of two.
  const last =
    start.split('.').reduce((sum, byte) => 256 * sum + Number(byte), 0) + Number(size) - 1

  // Convert the last address back to four bytes. The first byte may exceed 255, so that the parser
  // later refuses a range that ends beyond 255.255.255.255.
  const end = [2 ** 24, 2 ** 16, 2 ** 8, 1].map(
    (unit, position) => Math.floor(last / unit) % (position ? 256 : 1000),
  )
  return itemsWithNote([`${start}-${end.join('.')}`], country, more)
}

/** Reads a line of `ipset save`, such as `add blocked 192.0.2.1 timeout 600 comment "spam"`. */
function ipsetEntry([, set = '', entry = '', options = '']: readonly string[]): LineItem[] {
  const [comment = '', note = ''] = / comment "([^"]*)"/.exec(options) ?? []
  const rest = options.replace(comment, '')
  const [, seconds = '0'] = / timeout (\d+)/.exec(rest) ?? []
  const unknown = rest.replace(/ (?:timeout|packets|bytes) \d+| -exist/g, '').trim()
  const cells: Cell[] = [
    ['address', entry],
    ['reason', note],
    ['set', set],
    ['duration', seconds === '0' ? 'never' : `${seconds}s`],
  ]
  const fault = unknown === '' ? undefined : `ipset's option ${quoted(unknown)} is not supported`
  return [{ cells, fault, dropsHostBits: true }]
}

/** Reads one or more nginx directives on a line, such as `deny 192.0.2.1; deny 192.0.2.2;`. */
function nginxLines(
  [, directives = '', note = '']: readonly string[],
  list: TargetList,
): LineItem[] {
  const parts = directives.replace(/["']/g, '').split(';')
  return parts.flatMap(part => {
    const [name = '', ...addresses] = part.trim().split(' ')
    if (name === '') return []
    if (/^(?:deny|allow|set_real_ip_from)$/i.test(name) && addresses.length === 1)
      return accessRule(/^deny$/i.test(name) ? 'deny' : 'allow', addresses, note, list)
    const fault = `${quoted(part.trim())} is not a directive such as "${list} 203.0.113.0/24;"`
    return { cells: [], fault }
  })
}

function apacheLine(
  [, name = '', words = '', note = '']: readonly string[],
  list: TargetList,
): LineItem[] {
  const addresses = words.trim().split(' ').map(expandPartialAddress)
  return accessRule(/deny|not/i.test(name) ? 'deny' : 'allow', addresses, note, list)
}

/** Expands Apache's partial addresses: `192.0.2` and `192.0.2.` become `192.0.2.0/24`. */
function expandPartialAddress(word: string): string {
  if (!/^\d{1,3}(?:\.\d{1,3}){0,2}\.?$/.test(word)) return word
  const bytes = word.split('.').filter(Boolean)
  return `${[...bytes, 0, 0, 0].slice(0, 4).join('.')}/${8 * bytes.length}`
}

function iptablesRule([, options = '']: readonly string[], list: TargetList): LineItem[] {
  const [, addresses, target] =
    /^(?:-s|--source) (\S+) -j (DROP|ACCEPT|REJECT)(?: --reject-with \S+)?$/.exec(options) ?? []
  if (addresses !== undefined)
    return accessRule(target === 'ACCEPT' ? 'allow' : 'deny', addresses.split(','), '', list)
  const fault = `${quoted(options)} is not supported; a rule of iptables may have only -s and -j`
  return [{ cells: [], fault }]
}

/**
 * Returns the items for a directive that allows or denies addresses. An `allow` directive in a file
 * for the deny list is refused, and so is the reverse: the directive may make an exception to other
 * lines, which the import would lose.
 */
function accessRule(
  action: TargetList,
  addresses: readonly string[],
  note: string,
  list: TargetList,
): LineItem[] {
  if (action === list)
    return itemsWithNote(addresses, note).map(item => ({ ...item, dropsHostBits: true }))
  // A file of allowed addresses often ends with `deny all`. That line is no mistake: its item gets
  // the opposite action, and is skipped later.
  if (addresses.join() === 'all') return itemsWithNote(addresses, note, [['action', action]])
  const fault = `"${action} ${addresses.join(' ').slice(0, 60)}" may be an exception to other lines; use "raft-nginx ${action} add" for it`
  return [{ cells: [], fault }]
}

function suricataRule([, addresses = '', message = '']: readonly string[]): LineItem[] {
  return itemsWithNote(addresses.split(/ ?, ?/), message)
}

/** Reads a line of ipfilter.dat, in which a level of 128 or more allows the range. */
function ipfilterLine([, range = '', level, name = '']: readonly string[]): LineItem[] {
  return itemsWithNote([range], name, [['action', Number(level) < 128 ? 'deny' : 'allow']])
}

/** Reads `PREFIX,COUNTRY,REGION,CITY`. A line that only resembles that is read as a plain line. */
function geofeed(match: readonly string[]): LineItem[] {
  const [line = '', address = '', country = '', region = '', city = ''] = match
  // `CELL_WORDS.unlisted` matches words such as `disabled` and `expired`.
  const hasStatusWord = [region, city].some(cell => CELL_WORDS.unlisted.test(cell.toLowerCase()))
  if (hasStatusWord || !/^(?:[A-Z]{2}-\w{1,3})?$/i.test(region)) return readPlainLine(line, false)
  return itemsWithNote([address], `${country} ${city}`, [
    ['country', country],
    ['region', region],
    ['city', city],
  ])
}

const SEPARATOR = String.raw`[\s,;|]`
const MASK = String.raw`255(?:\.\d{1,3}){3}`
const END = `(?=${SEPARATOR}|$)`
/**
 * Each pattern rewrites the start of a line into a form that spellings.ts can parse. The first
 * match wins.
 */
const ADDRESS_NOTATIONS: readonly (readonly [RegExp, string])[] = [
  [`(${ADDRESS})${DASH}(${ADDRESS})`, '$1-$2'],
  // DShield writes the first address, the last address and the prefix length.
  [String.raw`(${ADDRESS})\s(${ADDRESS})\s\d{1,2}(?:\s\d+)?`, '$1-$2'],
  [`(${ADDRESS})(?:${SEPARATOR}{1,2}(?:(?:net)?mask )?| ?/ ?)(${MASK})`, '$1/$2'],
  [String.raw`(${ADDRESS})${SEPARATOR}{0,2}/ ?(\d{1,3})`, '$1/$2'],
  [String.raw`([^\s,;|]*)`, '$1'],
].map(([source, replacement = '']) => [new RegExp(`^${source}${END}`, 'i'), replacement])

/**
 * Returns the items of a line: usually one, or one per address if the line has several.
 * @param hasCounts whether a number after an address is a count in this file, rather than a prefix
 * length
 */
function readPlainLine(line: string, hasCounts: boolean): LineItem[] {
  const [, data = '', comment = ''] = /^(.*?)(?:(?:#|\s\/\/)(.*))?$/s.exec(line) ?? []
  const bare = data
    .replaceAll('"', '')
    .replace(/[^\S\t]+/g, ' ')
    .replace(/^[\s,]+/, '')

  // Split the line into its leading address and the remaining columns.
  const [notation = /^/, replacement = ''] =
    ADDRESS_NOTATIONS.find(([pattern]) => pattern.test(bare)) ?? []
  const [head = ''] = notation.exec(bare) ?? []
  const address = head.replace(notation, replacement)
  const otherColumns = bare
    .slice(head.length)
    .split(/[\t,;|]/)
    .map(cell => cell.trim())
    .filter(Boolean)
  const words = otherColumns.join(' ').split(' ')

  const itemOf = (cells: readonly Cell[]): LineItem => ({ cells: [...cells, ['reason', comment]] })
  if (otherColumns.length === 0 || !startsWithAddress(address))
    return [itemOf([['address', address]])]

  // A line may list several addresses. Exactly two are ambiguous, since they may be the ends of a
  // range, so they are accepted only if both have a prefix length.
  const areSeveral = words.length > 1 || [address, ...words].every(word => word.includes('/'))
  if (areSeveral && words.every(startsWithAddress))
    return [address, ...words].map(word => itemOf([['address', word]]))

  // The count is the number of block lists that contain the address.
  if (hasCounts && /^\d+$/.test(otherColumns.join()))
    return [
      itemOf([
        ['address', address],
        ['score', otherColumns.join()],
        ['reason', `on ${otherColumns} lists`],
      ]),
    ]

  // The remaining columns are an action, a status or a note, unless one of them is ambiguous.
  const fault = ambiguityError(address, otherColumns)
  if (fault !== null) return [{ cells: [], fault }]
  const actionCells = otherColumns.flatMap(actionOrStatusCells)
  const note = [
    ...otherColumns.filter(cell => actionOrStatusCells(cell).length === 0),
    comment.trim(),
  ]
  const reason = note.filter(Boolean).join(', ')
  const warning = lengthWarning(address, otherColumns[0] ?? '')
  return [{ cells: [['address', address], ...actionCells, ['reason', reason]], warning }]
}

/**
 * Whether the number could be the address's prefix length. For `192.0.2.2`, 17 could not: host bits
 * would be set.
 */
function fitsAsPrefixLength(address: string, number: string): boolean {
  const network = parsedOrNull(() => parseNetwork(`${address}/${number}`))
  return network !== null && number !== '0' && !isOneAddress(network)
}

/** Warns about a note that starts with a possible prefix length, such as `24 failed logins`. */
function lengthWarning(address: string, note: string): string | undefined {
  const [, number] = /^(\d+) /.exec(note) ?? []
  if (number === undefined || !fitsAsPrefixLength(address, number)) return undefined
  return `${quoted(note)} after ${address} is read as a comment; for a network write ${address}/${number}, for a comment put # before it`
}

/**
 * Returns an `action` or `status` cell for a word such as `allow` or `expired`, and otherwise none.
 */
function actionOrStatusCells(cell: string): Cell[] {
  const word = cell.toLowerCase()
  if (CELL_WORDS.allow.test(word) || /^(?:deny|block|ban|captcha|challenge)$/.test(word))
    return [['action', word]]
  return /^(?:disabled|inactive|deactivated|expired|deleted|removed)$/.test(word)
    ? [['status', word]]
    : []
}

/**
 * Returns an error message if the columns after an address may be more than a note, and otherwise
 * null.
 */
function ambiguityError(address: string, otherColumns: readonly string[]): string | null {
  const [next = ''] = otherColumns
  const titlesHint = (titles: string) => `or begin the file with titles such as "${titles}"`

  // A second address may be the end of a range in an unknown notation.
  const second = next.replace(/^(?:[-–—]|\.\.|to|(?:net)?mask|deny|allow) ?/, '')
  if (startsWithAddress(second) || /^[-–] ?\d+$/.test(next))
    return `write one address, network or range FIRST-LAST on each line, ${titlesHint('start,end')}`

  // A number followed by words is usually a count, as in "192.0.2.2 17 failed logins". But if the
  // address ends in ".0" or "::", that number may also be a prefix length.
  const [, number] = (/(?:\.0|::)$/.test(address) ? /^(\d+)(?: |$)/ : /^(\d+)$/).exec(next) ?? []
  if (/^\/ ?\d/.test(next) || (number !== undefined && fitsAsPrefixLength(address, number)))
    return `${quoted(next)} after ${address} could be a prefix length or a count; write ${address}/LENGTH, ${titlesHint('ip,prefix" or "ip,score')}`

  // In capitals, `NO` and `N` are not read as "disabled": `NO` is also Norway's country code.
  const flag = otherColumns.find(
    cell => CELL_WORDS.no.test(cell.toLowerCase()) && !/^(?:NO|N)$/.test(cell),
  )
  if (flag !== undefined && (flag !== '0' || otherColumns.length === 1))
    return `${quoted(flag)} after ${address} could mean that the entry is disabled; remove the line, ${titlesHint('ip,enabled')}`

  if (/^(?:0\.0\.0\.0|127\.0\.0\.1)$/.test(address) && /^[\w-]+\.[\w.-]+$/.test(next))
    return 'this line of a hosts file blocks a name, not an address'
  return null
}
