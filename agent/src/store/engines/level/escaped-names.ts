/**
 * Stored values with an escaped name: data of 1.0.0 have them for keys that are not UTF-8.
 *
 * Keys are bytes: `a%ff` ends with the byte FF, and `a%25ff` with the text "%ff". In those data, both have that text as their key, the
 * escaped name. So a key that is not UTF-8 and has no value shows the value of its escaped name. Writes always go to the
 * bytes, because the escaped name may be a key of its own.
 *
 * Deleting the bytes must not uncover the older value. So that deletion leaves a tombstone, which separates the two keys for
 * good. Tombstones begin with NUL, which no URL may contain.
 */

import { isUtf8 } from 'node:buffer'
import { createHash } from 'node:crypto'
import type { MachineHost } from '../../../sdk/machine/contract/api.ts'
import { decodeRow, encodeCommand, encodeQuery } from './codec.ts'

/** Sorts after all tombstones, and before all keys of clients. */
export const AFTER_TOMBSTONES: Buffer = Buffer.of(0, 0xff)

/** The key in a request's URL. */
export interface KeyInUrl {
  readonly request: Request
  readonly key: Buffer
  /** the escaped name of the key */
  readonly escaped: Buffer
}

type Row = ReturnType<typeof decodeRow>

export async function readKey(host: MachineHost, url: KeyInUrl): Promise<Row> {
  return (await readRow(host, url.request, url.key)) ?? readEscaped(host, url)
}

/** Deletes the value that `readKey` finds. */
export async function deleteKey(host: MachineHost, url: KeyInUrl): Promise<void> {
  const { request, key, escaped } = url
  const requested = encodeCommand({ kind: 'delete', key })
  if ((await readEscaped(host, url)) !== null) {
    if ((await readRow(host, request, key)) === null) {
      await host.propose(request, encodeCommand({ kind: 'delete', key: escaped }), requested)
      return
    }
    // A repeated request would skip this command, and its Idempotency-Key would then not match.
    if (!request.headers.has('Idempotency-Key')) {
      const value = new Uint8Array(0)
      await host.propose(request, encodeCommand({ kind: 'put', key: tombstoneOf(key), value }))
    }
  }
  await host.propose(request, requested)
}

async function readEscaped(host: MachineHost, { request, key, escaped }: KeyInUrl): Promise<Row> {
  if (isUtf8(key)) return null
  const row = await readRow(host, request, escaped)
  return row === null || (await readRow(host, request, tombstoneOf(key))) !== null ? null : row
}

async function readRow(host: MachineHost, request: Request, key: Buffer): Promise<Row> {
  return decodeRow(await host.query(request, encodeQuery({ kind: 'get', key })))
}

function tombstoneOf(key: Buffer): Buffer {
  return Buffer.from(`\0${createHash('sha256').update(key).digest('hex')}`)
}
