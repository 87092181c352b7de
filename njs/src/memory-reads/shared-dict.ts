/**
 * Memory reads use a copy of the replicated store in nginx's shared memory, which the agent on this host keeps up to
 * date. This file defines how the copy is stored and how a row is read from it safely. It is pure and runs in tests
 * under Node.
 *
 * Rows and watermark are in one shared dict zone, so that they are lost together:
 *
 *   `k<encoded key>`  a row: `u<metadata>\n<text>`, or `b<metadata>\n<base64>` if the value is not valid UTF-8.
 *                     Metadata: see consul-row.ts.
 *   `\0wm`            the watermark: the log index that the rows represent, and how old that state is. Example:
 *                     `4R 000000000012345 001767225600000 node0 prefix,prefix *`
 *                     format and state, index, knownAt, node, cached prefixes, prefixes readable without a token.
 *                     A second line holds, as JSON, what only the agent needs.
 *
 * The first line has fields at fixed positions, because every read needs them and parsing JSON would cost more than the
 * rest of the read.
 */

import type { ClearableZone } from '../clear-zone.ts'
import type { PublicPrefixes } from './acl.ts'

/** The part of nginx's shared dict that is used. */
export interface Dict extends ClearableZone {
  get(key: string): string | undefined
  set(key: string, value: string): unknown
  freeSpace(): number
  /** size of the zone in bytes */
  readonly capacity: number
}

/** Version of the rows, the watermark and the agent's batches. Data of another version is ignored. */
export const CACHE_FORMAT = 4
/**
 * The same for a copy that has only some of the keys, because not all fit. A missing row says nothing then.
 */
export const PARTIAL_FORMAT = 5
export const WATERMARK_KEY = '\0wm'
export const ROW_PREFIX = 'k'
/** With so old a copy, this nginx may have missed that the agent notes writes: see noted-file.ts. */
export const NOTICE_MS = 2000

export interface Watermark {
  readonly format: number
  /** identifies one history of the store: indexes of different epochs cannot be compared */
  readonly epoch: string
  /** id of the node whose agent fills the cache */
  readonly node: string
  /** encoded key prefixes that are cached; empty: all keys are */
  readonly only: readonly string[]
  /** key prefixes that may be read without a token */
  readonly open: PublicPrefixes
  /** the rows are the state of the store after this log entry, if `next` is not greater */
  readonly index: number
  /** greater than `index` while a batch up to this log entry is being written */
  readonly next: number
  /** false while a full copy is being received */
  readonly whole: boolean
  /** id of the full copy that is being received, and the number of its last batch */
  readonly copy: string
  readonly part: number
  /** Unix ms by this host's clock: at that time the cluster had committed nothing after `index` */
  readonly knownAt: number
}

/** How fresh a read has to be. */
export interface Freshness {
  readonly maxAgeMs: number
  readonly minIndex: number
  /** Returns Unix ms. Called after the watermark was read, since another worker may store a newer one at any time. */
  readonly now: () => number
}

export interface CachedRead {
  readonly node: string
  readonly index: number
  readonly ageMs: number
  /** prefixes readable without a token, as of `index` */
  readonly open: PublicPrefixes
  /** as stored; undefined: the key does not exist */
  readonly row: string | undefined
}

/** First word of the watermark: ready to read, a batch is being written, or a full copy is being received. */
type State = `${typeof CACHE_FORMAT | typeof PARTIAL_FORMAT}${'R' | 'C' | 'F'}`
// Literals, because the njs engine would compute them for every request.
export const READY: State = '4R'
const CHANGING: State = '4C'
export const PARTLY_READY: State = '5R'
/** End of the first line if all keys are cached, and readable without a token. */
export const UNRESTRICTED = '  *\n'
const DIGITS = '000000000000000'
/** Positions of the fields in the watermark's first line. */
export const INDEX_AT = 3
export const INDEX_END = 18
export const KNOWN_AT = 19
export const KNOWN_END = 34
export const WORDS_AT = 35

export function encodeWatermark(mark: Watermark): string {
  const state = mark.format + (!mark.whole ? 'F' : mark.index === mark.next ? 'R' : 'C')
  const rest = { epoch: mark.epoch, next: mark.next, copy: mark.copy, part: mark.part }
  const numbers = `${digits(mark.index)} ${digits(mark.knownAt)}`
  const words = `${mark.node} ${mark.only.join(',')} ${encodePublic(mark.open)}`
  return `${state} ${numbers} ${words}\n${JSON.stringify(rest)}`
}

function digits(number: number): string {
  const text = String(number)
  return DIGITS.slice(text.length) + text
}

/** Returns null if there is no watermark, or one of another format. */
export function decodeWatermark(text: string | undefined): Watermark | null {
  if (text === undefined || !/^[45][RCF]/.test(text)) return null
  const whole = hasIndex(text)
  const rest = JSON.parse(text.slice(text.indexOf('\n'))) as Watermark
  const words = wordsOf(text)
  return {
    format: +text.charAt(0),
    epoch: rest.epoch,
    node: words[0],
    only: splitList(words[1]),
    open: decodePublic(words[2]),
    index: watermarkIndex(text),
    next: rest.next,
    whole: whole,
    copy: rest.copy,
    part: rest.part,
    knownAt: watermarkKnownAt(text),
  }
}

/** Whether a full copy has been received. A batch may still be in progress, so rows can differ by a few log entries. */
export function hasAllRows(text: string | undefined): text is string {
  if (text === undefined) return false
  const state = stateOf(text)
  return state === READY || state === CHANGING
}

/** Like `hasAllRows`, but also true for a partial copy. */
export function hasIndex(text: string | undefined): text is string {
  return text !== undefined && /^[45][RC]/.test(text)
}

function stateOf(text: string): string {
  return text.slice(0, 2)
}

export function watermarkIndex(text: string): number {
  return +text.slice(INDEX_AT, INDEX_END)
}

export function watermarkKnownAt(text: string): number {
  return +text.slice(KNOWN_AT, KNOWN_END)
}

/** The last three fields of the first line: node, cached prefixes, prefixes readable without a token. */
function wordsOf(text: string): [string, string, string] {
  return text.slice(WORDS_AT, text.indexOf('\n', WORDS_AT)).split(' ') as [string, string, string]
}

function splitList(word: string): string[] {
  return word === '' ? [] : word.split(',')
}

/** `*`: every key. Otherwise a list of `+prefix` (readable) and `-prefix` (not readable). */
function decodePublic(word: string): PublicPrefixes {
  if (word === '*') return null
  return splitList(word).map(rule => [rule.slice(1), rule.charAt(0) === '+'] as const)
}

function encodePublic(open: PublicPrefixes): string {
  if (open === null) return '*'
  return open.map(rule => (rule[1] ? '+' : '-') + rule[0]).join(',')
}

function hasCachedPrefix(encodedKey: string, word: string): boolean {
  return word === '' || splitList(word).some(prefix => encodedKey.indexOf(prefix) === 0)
}

/**
 * Reads a key. Returns null if the cache cannot answer for certain: then the agent has to be asked.
 *
 * The row is read between two reads of the watermark (a seqlock). If both are equal, no batch was written in between,
 * so the row belongs to the watermark's index.
 * @param encodedKey see `canonicalKey`
 */
export function readCached(dict: Dict, encodedKey: string, need: Freshness): CachedRead | null {
  for (let tries = 0; tries < 3; tries++) {
    const before = dict.get(WATERMARK_KEY)
    if (before === undefined) return null
    const row = dict.get(ROW_PREFIX + encodedKey)
    // The watermark also changes with every heartbeat, so try again.
    if (dict.get(WATERMARK_KEY) === before) return checkFreshness(before, encodedKey, row, need)
  }
  return null
}

function checkFreshness(
  mark: string,
  encodedKey: string,
  row: string | undefined,
  need: Freshness,
): CachedRead | null {
  const state = stateOf(mark)
  if (state !== READY && (state !== PARTLY_READY || row === undefined)) return null
  const index = watermarkIndex(mark)
  const ageMs = need.now() - watermarkKnownAt(mark)
  // A negative age means that the clock was set back, so the real age is unknown.
  if (index < need.minIndex || !(ageMs >= 0 && ageMs <= need.maxAgeMs)) return null
  const nodeEnd = mark.indexOf(' ', WORDS_AT)
  if (mark.slice(nodeEnd, nodeEnd + UNRESTRICTED.length) === UNRESTRICTED) {
    return { node: mark.slice(WORDS_AT, nodeEnd), index: index, ageMs: ageMs, open: null, row: row }
  }
  const words = wordsOf(mark)
  if (!hasCachedPrefix(encodedKey, words[1])) return null
  return { node: words[0], index: index, ageMs: ageMs, open: decodePublic(words[2]), row: row }
}

/**
 * Whether this key is cached if it exists.
 * @param mark the watermark as stored
 */
export function isCachedKey(mark: string, encodedKey: string): boolean {
  return hasCachedPrefix(encodedKey, wordsOf(mark)[1])
}

/**
 * Normalises a percent-encoded key: all bytes but A-Z a-z 0-9 - . _ ~ become upper-case %XX. Without this, a read of
 * `a%2fb` would miss the key written as `a%2Fb`. The agent encodes keys in the same way (`encodeKey`).
 * @param raw well-formed and printable, as in `$request_uri` after the check by `$raft_uri`
 */
export function canonicalKey(raw: string): string {
  if (/^[A-Za-z0-9._~-]*$/.test(raw)) return raw
  return raw.replace(/%[0-9A-Fa-f][0-9A-Fa-f]|[^A-Za-z0-9._~-]/g, piece => {
    const code = piece.length === 3 ? Number.parseInt(piece.slice(1), 16) : piece.charCodeAt(0)
    const plain = String.fromCharCode(code)
    if (/[A-Za-z0-9._~-]/.test(plain)) return plain
    return `%${code < 16 ? '0' : ''}${code.toString(16).toUpperCase()}`
  })
}

/** The value of a stored row; undefined if it is not text. */
export function textValue(row: string): string | undefined {
  return row[0] === 'u' ? row.slice(row.indexOf('\n') + 1) : undefined
}
