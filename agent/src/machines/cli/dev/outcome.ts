/** What the terminal says of a response. */
import type { IncomingMessage } from 'node:http'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'

export interface Outcome {
  /** The status and the error's code, such as `200` or `409 TAKEN`. */
  readonly result: string
  readonly remark?: string
}

/** If the body of an error is longer than this, the terminal shows only the status. */
const PROBLEM_BYTES_MAX = 2 ** 20
const REMARK_CHARS_MAX = 200
/** A visitor gets this for all that is not public, and so cannot tell whether it exists. */
const NOT_PUBLIC = 'there is nothing at this path'

/** Call it before the response flows. It waits for the body only if that is a problem (RFC 9457). */
export async function outcomeOf(url: string, response: IncomingMessage): Promise<Outcome> {
  const { statusCode, headers } = response
  const plain = { result: String(statusCode) }
  if (!headers['content-type']?.startsWith('application/problem+json')) return plain
  const { code, detail } = (await problemIn(response)) ?? {}
  if (typeof code !== 'string') return plain
  const remark = code === 'NOT_FOUND' && detail === NOT_PUBLIC ? notPublicText(url) : detail
  const result = `${statusCode} ${code.slice(0, REMARK_CHARS_MAX)}`
  return typeof remark === 'string'
    ? { result, remark: remark.slice(0, REMARK_CHARS_MAX) }
    : { result }
}

async function problemIn(response: IncomingMessage): Promise<Record<string, unknown> | null> {
  const chunks: Buffer[] = []
  let bytes = 0
  response.on('data', (chunk: Buffer) => {
    bytes += chunk.length
    if (bytes <= PROBLEM_BYTES_MAX) chunks.push(chunk)
  })
  await new Promise(resolve => response.once('close', resolve))
  return parsedOrNull(() => JSON.parse(Buffer.concat(chunks).toString()))
}

function notPublicText(url: string): string {
  const [path = ''] = url.split('?', 1)
  const [, name] = /^\/([A-Za-z][\w-]*)(?:\/query)?$/.exec(path) ?? []
  const entries = name === undefined ? `no "${path}"` : `neither "${name}" nor "/${name}"`
  return `visitors reach only what is in "public", which has ${entries}`
}
