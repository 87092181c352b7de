/**
 * Cross-origin resource sharing, for web pages of the origins that `foreign-pages.ts` allows. Before a `PUT`, a `DELETE` or a
 * JSON body, the browser asks whether the page may send it (the preflight), and it hides every response without these headers:
 *
 *     OPTIONS /v1/kv/a     Origin: https://admin.example       ─►  204  Access-Control-Allow-Origin: https://admin.example
 *     PUT /v1/kv/a         Origin: https://admin.example       ─►  200  Access-Control-Allow-Origin: https://admin.example
 *
 * There is no `Access-Control-Allow-Credentials`: browsers then send no cookies, certificates or passwords of their own. Pages
 * send their token in a header.
 */
import {
  type Api,
  type Endpoint,
  type Handler,
  statusOrNull,
} from '../../platform/http/exchange.ts'
import { isAllowedOrigin } from '../../platform/http/foreign-pages.ts'
import { type ReplyHeaders, raftHeaders } from '../../platform/http/reply.ts'
import { ALONE } from './fast/pipelining.ts'

/** How long a browser may remember the response to a preflight. */
const MAX_AGE_SEC = 600
/** For the routes that serve every method. */
const ALL_METHODS = 'GET, HEAD, POST, PUT, PATCH, DELETE'

/**
 * The headers that every response to a page needs, errors included. Null if the page is of no allowed origin.
 * @param origin the header `Origin`
 */
export function corsHeaders(api: Api, origin: string | undefined): ReplyHeaders | null {
  if (origin === undefined || !mayUse(api, origin)) return null
  return {
    'Access-Control-Allow-Origin': origin,
    'Access-Control-Expose-Headers': '*',
    Vary: 'Origin',
  }
}

/** Whether a browser asks for a page of an allowed origin. Other `OPTIONS` requests are 405. */
export function isPreflight(api: Api, method: string, origin: string | null | undefined): boolean {
  return method === 'OPTIONS' && typeof origin === 'string' && mayUse(api, origin)
}

function mayUse(api: Api, origin: string): boolean {
  return isAllowedOrigin(
    { allowed: api.allowedPages, members: statusOrNull(api)?.members ?? [] },
    origin,
  )
}

const answerPreflight: Handler = async (api, { target }) => ({
  status: 204,
  headers: {
    ...raftHeaders(api.node.status()),
    'Access-Control-Allow-Methods': target.route.allow || ALL_METHODS,
    // The asterisk does not include this one header.
    'Access-Control-Allow-Headers': '*, Authorization',
    'Access-Control-Max-Age': String(MAX_AGE_SEC),
  },
  body: '',
})

/** Answers preflights of every route. Needs no token: browsers send none. */
export const PREFLIGHT: Endpoint = {
  handler: answerPreflight,
  stream: null,
  permission: 'open',
  fast: ALONE,
  copiesData: false,
  forPeers: false,
  forReplicas: false,
  forEdges: false,
  forStrangers: false,
  provenByBody: false,
  doc: null,
  parameters: [],
}
