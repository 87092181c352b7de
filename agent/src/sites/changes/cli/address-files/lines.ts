/**
 * Reads an imported address list that has no column titles, for read.ts. It knows the syntax of
 * nginx, Apache, iptables, ipset and several publishers. Each line is read alone, so files that
 * were joined may mix the formats. A line becomes items with titled cells:
 *
 *     deny 192.0.2.1; # spam   →   address=192.0.2.1, reason=spam
 *
 * `list` is the list into which the file is imported: `deny` or `allow`. An item with
 * `dropsHostBits` comes from a program that reads `192.0.2.7/24` as `192.0.2.0/24`. An item with a
 * `fault` is a line that is refused.
 */
import { CELL_WORDS, type Cell, type Item } from './columns.ts'
import { quoted, type TargetList } from './meaning.ts'
import { fitsAsPrefixLength, readPlainLine } from './plain-line.ts'
import { ADDRESS, DASH } from './spellings.ts'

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

/** The known formats. The first match wins, and plain-line.ts reads a line that matches none. */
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
    return [
      {
        cells: [],
        fault: `${quoted(part.trim())} is not a directive such as "${list} 203.0.113.0/24;"`,
      },
    ]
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
