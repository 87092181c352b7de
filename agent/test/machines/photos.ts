/** The manual's state machine for photos, and its visitors. */
import { createCipheriv, hash } from 'node:crypto'
import { once } from 'node:events'
import { buffer } from 'node:stream/consumers'
import type { NodePlace } from '../../../scripts/lib/layout.ts'
import { until } from '../../../scripts/lib/until.ts'
import { codeBelow } from '../docs/page-commands.ts'
import { Served } from '../sites/site/served.ts'

export const MIB = 2 ** 20
export const PHOTOS = codeBelow('visitors-of-a-machine.md', 'Uploads', 'js')
const [, siteLine = ''] = codeBelow('visitors-of-a-machine.md', 'Uploads', 'sh').split('\n')
/** The manual's command, without a certificate. */
export const SITE_COMMAND = `${siteLine} --tls off --wait 120`.split(' ').slice(1)

/** Bytes that do not compress, and are the same for the same seed. */
export function photoOf(bytes: number, seed = 0): Buffer {
  const cipher = createCipheriv('aes-128-ctr', Buffer.alloc(16, seed), Buffer.alloc(16))
  return cipher.update(Buffer.alloc(bytes))
}

export interface Sending {
  readonly url?: string
  readonly from?: string
  readonly headers?: Record<string, string>
  readonly isChunked?: boolean
}

/** The request is not ended. */
export function beginUpload(node: NodePlace, bytes: number, sending: Sending = {}) {
  const { url = 'http://photos.example/photos', from = '127.0.0.7', isChunked } = sending
  const framing = isChunked ? { 'Transfer-Encoding': 'chunked' } : { 'Content-Length': `${bytes}` }
  const headers = { 'Content-Type': 'image/jpeg', ...framing, ...sending.headers }
  // nginx may refuse a body before it is sent.
  return new Served(node).open(url, { method: 'POST', headers, from }).on('error', () => {})
}

export async function upload(node: NodePlace, body: Buffer, sending?: Sending) {
  const sent = beginUpload(node, body.length, sending)
  // With `Connection: close`, the client would report a refusal as a broken connection.
  sent.setHeader('Connection', 'keep-alive')
  const [response] = await once(sent.end(body), 'response')
  const text = String(await buffer(response))
  sent.destroy()
  return { status: response.statusCode, text }
}

/** A gateway responds with 503 while its copy is far behind. @returns the status, the type and the hash */
export function download(node: NodePlace, url: string): Promise<string> {
  const attempt = async () => {
    const [response] = await once(new Served(node).open(`${url}?consistent`).end(), 'response')
    const { statusCode, headers } = response
    const digest = hash('sha256', await buffer(response))
    return statusCode !== 503 && `${statusCode} ${headers['content-type']} ${digest}`
  }
  return until(`${node.id} has ${url}`, attempt, 120_000)
}

export const downloadOf = (photo: Buffer): string => `200 image/jpeg ${hash('sha256', photo)}`
