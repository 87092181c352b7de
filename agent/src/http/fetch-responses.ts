/** A plugin's route returns a `Response` of the fetch API. This file writes it to Node's HTTP server. */
import type { IncomingMessage, ServerResponse } from 'node:http'
import { getRequestListener } from '@hono/node-server'
import { type Api, type Exchange, failureReply } from './exchange.ts'
import { toResponse } from './reply.ts'

type ResponseWriter = (
  exchange: Exchange<IncomingMessage>,
  outgoing: ServerResponse,
  respond: () => Promise<Response>,
) => Promise<void>

export function createResponseWriter(api: Api): ResponseWriter {
  const pending = new WeakMap<object, () => Promise<Response>>()
  const listener = getRequestListener(
    async (_request, { incoming }) => {
      const respond = pending.get(incoming)
      if (respond === undefined) throw new Error('no response is pending for this request')
      const response = await respond()
      return incoming.method === 'HEAD' ? new Response(null, response) : response
    },
    {
      overrideGlobalObjects: false,
      autoCleanupIncoming: false,
      errorHandler: error => toResponse(failureReply(api, error)),
    },
  )
  return async ({ incoming, target }, outgoing, respond) => {
    pending.set(incoming, respond)
    // `getRequestListener` builds a URL from these two, and would fail for an unusual Host header. Nothing else reads them.
    incoming.headers.host = 'agent'
    incoming.url = target.path
    await listener(incoming, outgoing)
  }
}
