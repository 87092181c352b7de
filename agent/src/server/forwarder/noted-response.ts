/** Adds the header by which nginx knows that the agent has noted the log index of a forwarded write. Pure. */

import { NOTED_HEADER } from '../../platform/acknowledged-writes.ts'

const STATUS_LINE = 'HTTP/1.1 200 OK\r\n'
const NOTED_START = Buffer.from(`${STATUS_LINE}${NOTED_HEADER}: 1\r\n`)
/** Agents send this header first. nginx's script notes the index of every other response. */
const INDEX = new RegExp(`^${STATUS_LINE}X-Raft-Index: ([0-9]{1,15})\r\n`)
const INDEX_BYTES_MAX = 48

/** @param start the first bytes of a response @returns 0 unless they show a successful write */
export function indexOfResponse(start: Buffer): number {
  return Number(INDEX.exec(start.toString('latin1', 0, INDEX_BYTES_MAX))?.[1] ?? 0)
}

/** @param start has an index */
export function withNotedHeader(start: Buffer): Buffer {
  return Buffer.concat([NOTED_START, start.subarray(STATUS_LINE.length)])
}
