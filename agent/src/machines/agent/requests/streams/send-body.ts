import type { ServerResponse } from 'node:http'
import type { Readable } from 'node:stream'

/**
 * Sends a streamed body. If either end closes early, the other is destroyed. `pipeline` would make several errors for each client
 * that leaves, and thousands of watchers that leave together would keep a leader from its heartbeats.
 */
export function sendBody(body: Readable, outgoing: ServerResponse): void {
  const close = (): void => {
    if (body.readableEnded) return
    body.destroy()
    outgoing.destroy()
  }
  body.on('error', close).once('close', close)
  outgoing.on('error', close).once('close', close)
  if (body.destroyed || outgoing.destroyed) close()
  else body.pipe(outgoing)
}
