/** The routes of the server itself. They come after those of the features. */
import { z } from 'zod'
import { type Handler, statusOrNull } from '../../platform/http/exchange.ts'
import { THROUGH_GATEWAY } from '../../platform/http/operation.ts'
import { contentReply, noStore, refusalReply, refuse } from '../../platform/http/reply.ts'
import { fallback, type RouteOf, route } from '../../platform/http/route.ts'
import { openApi } from './openapi.ts'

const notFound: Handler = async api =>
  refusalReply(refuse(404, 'NOT_FOUND', 'no route has this path'), statusOrNull(api))

const UNKNOWN = { name: 'unknown', permission: 'open', raw: notFound } as const

export const OWN_ROUTES: readonly RouteOf<unknown>[] = [
  route('GET /openapi.json', {
    name: 'openapi',
    permission: 'open',
    operatorsOnly: true,
    tag: 'health',
    summary: "This document. Served on the agent's own port only.",
    reply: {
      description: 'OpenAPI 3.1.',
      schema: z.looseObject({ openapi: z.literal('3.1.0'), paths: z.looseObject({}) }),
    },
    responses: THROUGH_GATEWAY,
    examples: [{ name: 'the document', status: 200 }],
    async handle(_none, { api }) {
      const text = (await api.openApi?.()) ?? JSON.stringify(openApi(api))
      return noStore(contentReply({ type: 'application/json', text }, api.node.status()))
    },
  }),
  fallback(/^\/v1\/cluster(?:\/|$)/, { ...UNKNOWN, operatorsOnly: true }),
  fallback(/^/, UNKNOWN),
]
