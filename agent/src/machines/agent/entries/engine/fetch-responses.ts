/** An engine's route returns a `Response` of the fetch API. This file writes it to Node's HTTP server. */

import type { IncomingMessage, ServerResponse } from 'node:http'
import { getRequestListener } from '@hono/node-server'
import { runAsUser } from '../../../../lib/os/user-code.ts'
import { isEventStream } from '../../../../lib/pure/event-stream.ts'
import { endWithWorker } from '../../../../nginx/old-workers.ts'
import type { Exchange } from '../../../../platform/http/exchange.ts'
import { keepOpen } from '../../requests/streams/event-source.ts'

/** If the body fails, the library logs that and sends 500, or cuts a response that has begun. */
export async function writeResponse(
  response: Response,
  { incoming, target }: Exchange<IncomingMessage>,
  outgoing: ServerResponse,
): Promise<void> {
  const { body, headers } = response
  const hasEvents = isEventStream(headers.get('content-type')) && !outgoing.destroyed
  if (hasEvents) endWithWorker(incoming, outgoing, () => outgoing.destroy())
  const onChunk = hasEvents ? keepOpen(outgoing, Object.fromEntries(headers)) : null
  if (body !== null) readAsUser(body, onChunk)
  const isHead = incoming.method === 'HEAD'
  if (isHead && body !== null) runAsUser(() => void body.cancel().catch(() => {}))
  const listener = getRequestListener(() => (isHead ? new Response(null, response) : response), {
    overrideGlobalObjects: false,
    autoCleanupIncoming: false,
  })
  // `getRequestListener` builds a URL from these two, and would fail for an unusual Host header. Nothing else reads them.
  incoming.headers.host = 'agent'
  incoming.url = target.path
  await listener(incoming, outgoing)
}

/**
 * A read or a cancellation calls the stream's callbacks, which are the user's code. A second stream around the body would do
 * too, but it delays the first chunk, and then the library sends no `Content-Length`.
 */
function readAsUser(body: ReadableStream, onChunk: ((chunk: Uint8Array) => void) | null): void {
  const getReader = (): ReadableStreamDefaultReader => {
    const reader = new ReadableStreamDefaultReader(body)
    const read = reader.read.bind(reader)
    const cancel = reader.cancel.bind(reader)
    return Object.assign(reader, {
      read() {
        const reading = runAsUser(read)
        // The library reports an error.
        if (onChunk !== null) reading.then(({ value = '' }) => onChunk(value)).catch(() => {})
        return reading
      },
      cancel: (reason: unknown) => runAsUser(() => cancel(reason)),
    })
  }
  Object.assign(body, { getReader })
}
