/** Every write names the version that it replaces, so that nobody's change is overwritten unseen. */

import type { CurrentVersion, KeyVersion } from '../../src/keys/api/api-types.ts'
import { keyPath } from '../../src/sdk/client/encoding.ts'
import { writtenOf } from '../../src/sdk/client/keys.ts'
import { send } from '../lib/api.ts'
import { commandLine } from '../lib/format.ts'
import type { Done } from '../parts/actions.tsx'
import { type Bytes, classify, decodeValue } from './values.ts'

export interface Content extends Pick<KeyVersion, 'flags' | 'contentType' | 'ttlMs'> {
  readonly bytes: Bytes
}

export interface KeyChange {
  readonly key: string
  /** null: the key must not exist */
  readonly from: CurrentVersion | null
  /** null: deletes the key */
  readonly to: Content | null
}

export function contentOf(version: KeyVersion | null): Content | null {
  if (version === null || version.value === null) return null
  const { value, flags, contentType, ttlMs } = version
  return { bytes: decodeValue(value).bytes, flags, contentType, ttlMs }
}

export function hasBytes({ value }: CurrentVersion, bytes: Bytes): boolean {
  const stored = decodeValue(value).bytes
  return stored.length === bytes.length && stored.every((byte, at) => byte === bytes[at])
}

/** @throws an error with status 412 if the key is no longer at `from` */
export function changeKey({ key, from, to }: KeyChange): Promise<Done> {
  return replace(key, from?.index ?? 0, contentOf(from), to)
}

async function replace(
  key: string,
  index: number,
  before: Content | null,
  after: Content | null,
): Promise<Done> {
  const written = await write(key, index, after)
  return {
    message: `${after === null ? 'Deleted' : 'Saved'} ${key}`,
    undo: () => replace(key, written, after, before),
  }
}

/** @returns the key's new index. Like `index`, it is 0 for a key that does not exist. */
async function write(key: string, index: number, to: Content | null): Promise<number> {
  const path = keyPath(key)
  const guard: Record<string, string> =
    index === 0 ? { 'If-None-Match': '*' } : { 'If-Match': `"${index}"` }
  if (to === null) {
    await send('DELETE', path, { headers: guard })
    return 0
  }
  const query = `?flags=${to.flags}${to.ttlMs > 0 ? `&ttl=${to.ttlMs}ms` : ''}`
  const headers = { ...guard, ...(to.contentType !== '' && { 'Content-Type': to.contentType }) }
  const answer = await send('PUT', path + query, { headers, body: to.bytes })
  return writtenOf(answer)?.modifyIndex ?? 0
}

const INLINE_BYTES_MAX = 120

export function commandOf({ key, from, to }: KeyChange): string {
  const guard = `--cas ${from?.index ?? 0}`
  if (to === null) return commandLine(`kv remove ${guard}`, key)
  const words = `kv set ${guard}${to.ttlMs > 0 ? ` --ttl ${to.ttlMs / 1000}s` : ''}`
  const value = to.bytes.length > INLINE_BYTES_MAX ? null : classify(to.bytes)
  const isInline = value !== null && value.kind !== 'binary' && !/^-$|[\r\n\t]/.test(value.text)
  return isInline ? commandLine(words, key, value.text) : `${commandLine(words, key)} < FILE`
}
