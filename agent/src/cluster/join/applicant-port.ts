/**
 * Handles the `raft-nginx join` request of a new edge (the "applicant") on a voter's feed port: the port from which
 * edges get the log. Because it can join on the feed port, it needs access to no other port of the voters. The
 * connection carries one line of JSON each way. TLS authenticates nobody here: the request is signed with the join
 * token, and the response with the key of the cluster's CA.
 */
import type { Socket } from 'node:net'
import { z } from 'zod'
import type { Logger } from '../../lib/pure/logger.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import type { EdgeReception } from './edge-reception.ts'
import { provenMessage } from './messages.ts'
import { JoinRefused } from './registrar.ts'

const REQUEST_BYTES_MAX = 4 * 1024
const REQUEST_MS = 10_000
/** The connection is closed this long after the response, if the applicant has not closed it. */
const LINGER_MS = 5_000

/**
 * The voter's reply: either its signed acceptance or a refusal, as for `POST
 * /v1/cluster/enrolment`.
 */
export const applicantReply = z.union([
  provenMessage,
  z.object({ status: z.int(), code: z.string(), detail: z.string() }),
])
export type ApplicantReply = z.infer<typeof applicantReply>

/**
 * Reads the request from the socket, lets `reception` admit or refuse the edge, and sends the
 * reply.
 */
export async function serveApplicant(
  socket: Socket,
  reception: EdgeReception,
  log: Logger,
): Promise<void> {
  try {
    const line = await readLine(socket, REQUEST_BYTES_MAX, REQUEST_MS).catch(() => null)
    // A proven message is a text with its signature.
    const request = parsedOrNull(() => provenMessage.parse(JSON.parse(line ?? '')))
    if (request === null) return void socket.destroy()

    const reply = await reception.admit(request, socket.remoteAddress).catch(error => {
      if (!(error instanceof JoinRefused)) throw error
      return { status: error.status, code: error.code, detail: error.message }
    })
    socket.end(`${JSON.stringify(reply)}\n`)
    setTimeout(() => socket.destroy(), LINGER_MS).unref()
  } catch (error) {
    log.warn(
      { err: error },
      'cannot answer a host that wants to join as an edge; run "raft-nginx join" on that host again',
    )
    socket.destroy()
  }
}

/** Reads one line from a socket, and drops whatever follows it. */
export function readLine(socket: Socket, bytesMax: number, timeoutMs: number): Promise<string> {
  return new Promise<string>((resolve, reject) => {
    const chunks: Buffer[] = []
    let bytes = 0
    const timer = setTimeout(() => finish(new Error('no response in time')), timeoutMs)
    const finish = (error: Error | null) => {
      clearTimeout(timer)
      socket.off('data', onData)
      if (error) reject(error)
      else resolve(Buffer.concat(chunks).toString().split('\n', 1).join(''))
    }
    const onData = (chunk: Buffer) => {
      chunks.push(chunk)
      bytes += chunk.length
      if (bytes > bytesMax) finish(new Error('the message is too long'))
      else if (chunk.includes('\n')) finish(null)
    }

    socket.on('data', onData).on('error', finish)
    socket.on('close', () => finish(new Error('the connection was closed')))
  })
}
