/**
 * Builds the response body of `GET /key/<key>`, such as `{"user1":"batman"}`. That is a very
 * frequent request, so short bodies are cached.
 */

import { isUtf8 } from 'node:buffer'
import { bufferOf } from '../../lib/os/buffers.ts'
import type { KvRow } from '../../store/api/kv/row.ts'

/**
 * Only texts up to this length are cached, so that a cached text needs less memory than the stored
 * value (`KvRow`) to which it belongs.
 */
const CACHED_LENGTH_MAX = 512
/**
 * Caches the response text for each row (a key's stored value). That is safe, because a row never
 * changes and belongs to one key. The text is freed when the state machine drops the row from its
 * own cache.
 */
const texts = new WeakMap<KvRow, string>()

/** Returns `{"<key>":"<value>"}`, or null if the value is not UTF-8. */
export function pairText(key: Uint8Array, row: KvRow | null): string | null {
  if (row === null) return `{${quoted(key)}:""}`
  const cached = texts.get(row)
  if (cached !== undefined) return cached
  if (!isUtf8(row.value)) return null
  // The JSON is built as text, because in an object literal, the key `__proto__` would set the
  // prototype.
  const text = `{${quoted(key)}:${quoted(row.value)}}`
  if (text.length <= CACHED_LENGTH_MAX) texts.set(row, text)
  return text
}

function quoted(bytes: Uint8Array): string {
  return JSON.stringify(bufferOf(bytes).toString('utf8'))
}
