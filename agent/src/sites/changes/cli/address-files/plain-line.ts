/**
 * Reads a line of an imported address list that begins with an address and is in none of the
 * special formats of lines.ts. The rest of the line is a note, unless it could change which
 * addresses are meant:
 *
 *     192.0.2.1 failed logins     →  address=192.0.2.1, reason=failed logins
 *     192.0.2.0 255.255.255.0     →  address=192.0.2.0/255.255.255.0
 *     192.0.2.0 24                →  refused: 24 may be a prefix length or a count
 *
 * The result is a list of items. Each item stands for one address, network or range, and consists
 * of cells: pairs of a title, such as `address`, and a value.
 */
import { parsedOrNull } from '../../../../lib/pure/parsed-or-null.ts'
import { isOneAddress, parseNetwork } from '../../../model/network.ts'
import { CELL_WORDS, type Cell, type Item } from './columns.ts'
import { quoted } from './meaning.ts'
import { ADDRESS, DASH, startsWithAddress } from './spellings.ts'

type LineItem = Omit<Item, 'place'>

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
export function readPlainLine(line: string, hasCounts: boolean): LineItem[] {
  const [, data = '', comment = ''] = /^(.*?)(?:(?:#|\s\/\/)(.*))?$/s.exec(line) ?? []
  const bare = data
    .replaceAll('"', '')
    .replace(/[^\S\t]+/g, ' ')
    .replace(/^[\s,]+/, '')

  // Split the line into its leading address and the remaining columns.
  const [notation, replacement] = ADDRESS_NOTATIONS.find(([pattern]) => pattern.test(bare)) ?? [
    /^/,
    '',
  ]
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
export function fitsAsPrefixLength(address: string, number: string): boolean {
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
