/**
 * `If-Match` and `If-None-Match` (RFC 9110, 13.1). A key's ETag is its modify index in quotes. nginx's gzip marks ETags as
 * weak (`W/"42"`); the index still names one version of the key, so both forms count as equal.
 */
import type { Head } from '../../platform/http/head.ts'

const LIST = /^(?:W\/)?"[^"]*"(?:[ \t]*,[ \t]*(?:W\/)?"[^"]*")*$/
const TAG = /"([^"]*)"/g
const INDEX = /^[1-9][0-9]{0,15}$/

/** The indexes in a list of ETags. Tags that this API never sends match nothing. */
type Tags = '*' | readonly number[]

/** Null if the header is malformed. */
function parseTags(text: string): Tags | null {
  if (text === '*') return text
  if (!LIST.test(text)) return null
  const tags = [...text.matchAll(TAG)].map(([, tag = '']) => tag)
  return tags.filter(tag => INDEX.test(tag)).map(Number)
}

/** Whether a key with this modify index has one of the tags. 0: there is no such key. */
function includes(tags: Tags, index: number): boolean {
  return index > 0 && (tags === '*' || tags.includes(index))
}

export interface Precondition {
  /** The only index with which the condition is true; 0: the key must not exist. Null: there are several. */
  readonly onlyIndex: number | null
  /** Whether the condition is true for a key with this modify index; 0: for a missing key. */
  isTrue(index: number): boolean
}

/** The condition of a write; null: it has none. @returns the name of a malformed header */
export function preconditionOf({
  ifMatch,
  ifNoneMatch,
}: Pick<Head, 'ifMatch' | 'ifNoneMatch'>): Precondition | null | string {
  if (ifMatch !== null) {
    const tags = parseTags(ifMatch)
    if (tags === null) return 'If-Match'
    const [first, ...more] = tags
    const isSingle = tags !== '*' && first !== undefined && more.length === 0
    return { onlyIndex: isSingle ? Number(first) : null, isTrue: index => includes(tags, index) }
  }
  if (ifNoneMatch === null) return null
  const tags = parseTags(ifNoneMatch)
  if (tags === null) return 'If-None-Match'
  return { onlyIndex: tags === '*' ? 0 : null, isTrue: index => !includes(tags, index) }
}

/** Whether a write has to read the key's index before it knows what to send to the log. */
export function needsPresentIndex(head: Pick<Head, 'ifMatch' | 'ifNoneMatch'>): boolean {
  const precondition = preconditionOf(head)
  return typeof precondition === 'object' && precondition?.onlyIndex === null
}

/** The status of a read whose condition makes the value unnecessary; null: send the value. */
export function conditionalStatus(
  { ifMatch, ifNoneMatch }: Pick<Head, 'ifMatch' | 'ifNoneMatch'>,
  index: number,
): 304 | 412 | null {
  if (ifMatch !== null && !includes(parseTags(ifMatch) ?? [], index)) return 412
  return ifNoneMatch !== null && includes(parseTags(ifNoneMatch) ?? [], index) ? 304 : null
}
