/**
 * `GET /v1/snapshot`: all keys in the archive format of `consul snapshot save`, which a Consul server can restore.
 *
 *     gzip ─ tar ─┬─ meta.json    what Raft knows about the snapshot
 *                 ├─ state.bin    MessagePack: a header, then a type byte and a record for each key
 *                 └─ SHA256SUMS   of both
 *
 * Sessions are not in it: they end with the cluster that created them, and so do their locks.
 */
import { createHash } from 'node:crypto'
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import { jsonReply, textReply, withIndexHeaders } from '../../http/consul-reply.ts'
import type { Handler } from '../../http/exchange.ts'
import { checkReadAll } from '../../http/permissions.ts'
import { consistencyProblem, readStateMachine } from '../../http/read-write.ts'
import { isRefusal } from '../../http/reply.ts'
import { checkReservedKeys } from '../../http/reserved-keys.ts'
import { ANSWER_ROWS_BYTES_MAX, type KeyedRow } from '../../machine/kv/row.ts'
import { readOptions } from './read-options.ts'

const ALL_KEYS = { kind: 'prefix', bytes: new Uint8Array(0) } as const
const TOO_LARGE = {
  status: 413,
  detail: `the keys have more than ${ANSWER_ROWS_BYTES_MAX} bytes; use raft-nginx backup`,
}

export const getSnapshot: Handler = async (api, exchange) => {
  const options = readOptions(exchange)
  if (isRefusal(options)) return options
  const denied =
    checkReservedKeys(api, exchange, [ALL_KEYS]) ?? checkReadAll(exchange, ALL_KEYS.bytes)
  if (denied !== null) return denied
  const problem = await consistencyProblem(api, options)
  if (problem !== null) return textReply(problem, api.node.status())
  const { rows, applied } = await readStateMachine(api, { kind: 'rows', scope: ALL_KEYS })
  const node = api.node.status()
  if (rows === null) return textReply(TOO_LARGE, node)
  const state = stateBytes(rows, applied.index)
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
  const body = await promisify(gzip)(archive(Buffer.from(JSON.stringify(meta)), state))
  const reply = withIndexHeaders(jsonReply(node, { text: '' }), node, {
    index: applied.index,
    applied: applied.index,
  })
  const type = { 'Content-Type': 'application/x-gzip', 'Content-Length': String(body.length) }
  return { ...reply, headers: { ...reply.headers, ...type }, body }
}

/** The type of a key's record in Consul's snapshots. */
const KEY_RECORD = 2

function stateBytes(rows: readonly KeyedRow[], lastIndex: number): Buffer {
  const records = rows.flatMap(row => [
    Buffer.of(KEY_RECORD),
    packMap([
      ['LockIndex', packNumber(row.lockIndex)],
      ['Key', packBytes(row.key)],
      ['Flags', packNumber(row.flags)],
      ['Value', packBytes(row.value)],
      ['CreateIndex', packNumber(row.createIndex)],
      ['ModifyIndex', packNumber(row.modifyIndex)],
    ]),
  ])
  return Buffer.concat([packMap([['LastIndex', packNumber(lastIndex)]]), ...records])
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
  const { length } = bytes
  const head = Buffer.alloc(length < 32 ? 1 : length < 65_536 ? 3 : 5)
  if (length < 32) head[0] = 0xa0 | length
  else if (length < 65_536) {
    head[0] = 0xda
    head.writeUInt16BE(length, 1)
  } else {
    head[0] = 0xdb
    head.writeUInt32BE(length, 1)
  }
  return Buffer.concat([head, bytes])
}

function packNumber(value: number | bigint): Buffer {
  const bytes = Buffer.alloc(9, 0xcf)
  bytes.writeBigUInt64BE(BigInt(value), 1)
  return bytes
}

const BLOCK = 512

function archive(meta: Buffer, state: Buffer): Buffer {
  const sums = Object.entries({ 'meta.json': meta, 'state.bin': state })
    .map(([name, bytes]) => `${createHash('sha256').update(bytes).digest('hex')}  ${name}\n`)
    .join('')
  return Buffer.concat([
    ...tarFile('meta.json', meta),
    ...tarFile('state.bin', state),
    ...tarFile('SHA256SUMS', Buffer.from(sums)),
    Buffer.alloc(2 * BLOCK),
  ])
}

function tarFile(name: string, content: Buffer): Buffer[] {
  const head = Buffer.alloc(BLOCK)
  const octal = (value: number, digits: number) => `${value.toString(8).padStart(digits, '0')}\0`
  head.write(name, 0)
  head.write(`${octal(0o600, 7)}${octal(0, 7)}${octal(0, 7)}${octal(content.length, 11)}`, 100)
  head.write(octal(Math.floor(Date.now() / 1000), 11), 136)
  // The checksum counts its own field as spaces.
  head.write(`${' '.repeat(8)}0`, 148)
  head.write('ustar\x0000', 257)
  const sum = head.reduce((total, byte) => total + byte, 0)
  head.write(`${octal(sum, 6)} `, 148)
  return [head, content, Buffer.alloc((BLOCK - (content.length % BLOCK)) % BLOCK)]
}
