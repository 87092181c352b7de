/**
 * Serves `GET /v1/snapshot`: all keys in the archive format of `consul snapshot save`, which a
 * Consul server can restore. The archive is a gzipped tar file that contains:
 *
 *     meta.json    the snapshot's Raft index and term
 *     state.bin    MessagePack: a header, then a type byte and a record for each key
 *     SHA256SUMS   the digests of both files
 *
 * Sessions are left out: they end with the cluster that created them, and so do their locks.
 */
import { createHash } from 'node:crypto'
import { buffer } from 'node:stream/consumers'
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import { bufferOf } from '../../lib/os/buffers.ts'
import { forEachInTurns } from '../../lib/os/turns.ts'
import { ByteWriter } from '../../lib/pure/bytes.ts'
import { jsonReply, textReply, withIndexHeaders } from '../../platform/http/consul-reply.ts'
import type { Handler } from '../../platform/http/exchange.ts'
import { checkReadAll } from '../../platform/http/permissions.ts'
import { consistencyProblem, readStateMachine } from '../../platform/http/read-write.ts'
import { isRefusal } from '../../platform/http/reply.ts'
import { checkReservedKeys } from '../../platform/http/reserved-keys.ts'
import { ANSWER_ROWS_BYTES_MAX, type KeyedRow } from '../../store/api/kv/row.ts'
import { parseReadOptions } from './read-options.ts'

const ALL_KEYS = { kind: 'prefix', bytes: new Uint8Array(0) } as const
const TOO_LARGE = {
  status: 413,
  detail: `the keys have more than ${ANSWER_ROWS_BYTES_MAX} bytes; use raft-nginx backup`,
}

export const getSnapshot: Handler = async (api, exchange) => {
  const options = parseReadOptions(exchange)
  if (isRefusal(options)) return options
  const denied =
    checkReservedKeys(api, exchange, [ALL_KEYS]) ?? checkReadAll(exchange, ALL_KEYS.bytes)
  if (denied !== null) return denied

  const problem = await consistencyProblem(api, options)
  if (problem !== null) return textReply(problem, api.node.status())
  const { rows, applied } = await readStateMachine(api, { kind: 'rows', scope: ALL_KEYS })
  const node = api.node.status()
  if (rows === null) return textReply(TOO_LARGE, node)

  const state = await stateBytes(rows, applied.index)
  const meta = {
    Version: 1,
    ID: `${applied.term}-${applied.index}`,
    Index: applied.index,
    Term: applied.term,
    Peers: null,
    Configuration: { Servers: [] },
    ConfigurationIndex: 1,
    Size: state.length,
  }

  const body = await promisify(gzip)(await tarArchive(Buffer.from(JSON.stringify(meta)), state))
  const reply = withIndexHeaders(jsonReply(node, { text: '' }), node, {
    index: applied.index,
    applied: applied.index,
  })
  const type = { 'Content-Type': 'application/x-gzip', 'Content-Length': String(body.length) }
  return { ...reply, headers: { ...reply.headers, ...type }, body }
}

/** The type of a key's record in Consul's snapshots. */
const KEY_RECORD = 2

async function stateBytes(rows: readonly KeyedRow[], lastIndex: number): Promise<Buffer> {
  const state = new ByteWriter().raw(packMap([['LastIndex', packNumber(lastIndex)]]))
  await forEachInTurns(rows, row => {
    const record = packMap([
      ['LockIndex', packNumber(row.lockIndex)],
      ['Key', packBytes(row.key)],
      ['Flags', packNumber(row.flags)],
      ['Value', packBytes(row.value)],
      ['CreateIndex', packNumber(row.createIndex)],
      ['ModifyIndex', packNumber(row.modifyIndex)],
    ])
    state.u8(KEY_RECORD).raw(record)
  })
  return bufferOf(state.view())
}

/** Encodes a MessagePack map of at most 15 fields. */
function packMap(fields: readonly (readonly [string, Buffer])[]): Buffer {
  const parts = fields.flatMap(([name, value]) => [packBytes(Buffer.from(name)), value])
  return Buffer.concat([Buffer.of(0x80 | fields.length), ...parts])
}

/**
 * Encodes bytes as a string. Consul writes the first version of MessagePack, which has no type for
 * bytes.
 */
function packBytes(bytes: Uint8Array): Buffer {
  return Buffer.concat([stringHeader(bytes.length), bytes])
}

/** Returns the header of a MessagePack string: fixstr, str 16 or str 32, by its length. */
function stringHeader(length: number): Buffer {
  if (length < 32) return Buffer.of(0xa0 | length)
  if (length < 65_536) {
    const header = Buffer.of(0xda, 0, 0)
    header.writeUInt16BE(length, 1)
    return header
  }
  const header = Buffer.of(0xdb, 0, 0, 0, 0)
  header.writeUInt32BE(length, 1)
  return header
}

/** Encodes a MessagePack uint 64: the type byte 0xcf, then eight bytes. */
function packNumber(value: number | bigint): Buffer {
  const bytes = Buffer.alloc(9, 0xcf)
  bytes.writeBigUInt64BE(BigInt(value), 1)
  return bytes
}

async function tarArchive(meta: Buffer, state: Buffer): Promise<Buffer> {
  const files = Object.entries({ 'meta.json': meta, 'state.bin': state })
  const sums = files
    .map(([name, bytes]) => `${createHash('sha256').update(bytes).digest('hex')}  ${name}\n`)
    .join('')
  files.push(['SHA256SUMS', Buffer.from(sums)])
  const archive = (await import('tar-stream')).default.pack()
  for (const [name, bytes] of files) archive.entry({ name, mode: 0o600 }, bytes)
  archive.finalize()
  return buffer(archive)
}
