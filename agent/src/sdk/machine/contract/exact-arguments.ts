/**
 * Refuses a request whose arguments would reach their handler with another value than the client has sent. The host wraps the
 * routes in this check, so it also covers the copy of the routes in a stored bundle. Stored commands and timers never pass it.
 */
import { checkNumber, type JsonLoss, jsonLoss, lossText } from '../../../lib/pure/json-loss.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import {
  type PlainRequest,
  type PlainResponse,
  type PlainRoutes,
  problemResponse,
} from './plain-routes.ts'

const NOTHING: Uint8Array = new Uint8Array(0)
const ESCAPES = /(?:%[\da-f]{2})+/gi

/** As many as 512 KiB of JSON can have. The millions that fit into an upload would block the state machine for seconds. */
const VISITOR_VALUES_MAX = 262_144
const BYTE = { QUOTE: 0x22, BACKSLASH: 0x5c, COMMA: 0x2c, BRACKET: 0x5b, BRACE: 0x7b }

const utf8 = new TextDecoder()

/** @param recalls the host answers an empty command with the result that its key has, or with no bytes */
export function withExactArguments(routes: PlainRoutes, recalls = false): PlainRoutes {
  return request => {
    if (request.isVisitor && hasTooManyValues(request.body)) {
      const detail = `the body has more than ${VISITOR_VALUES_MAX} values; send them in several requests`
      return Promise.resolve(problemResponse(400, { code: 'BAD_BODY', detail }))
    }
    const loss = request.method === 'POST' ? lossOfBody(request.body) : lossOfSearch(request.search)
    return loss === null ? routes(request) : refuse(routes, request, loss, recalls)
  }
}

function hasTooManyValues(json: Uint8Array): boolean {
  if (json.length <= 2 * VISITOR_VALUES_MAX) return false
  let values = 0
  let isInString = false
  for (let at = 0; at < json.length; at++) {
    const byte = json[at]
    if (byte === BYTE.QUOTE) isInString = !isInString
    else if (isInString) at += Number(byte === BYTE.BACKSLASH)
    else if (byte === BYTE.COMMA || byte === BYTE.BRACKET || byte === BYTE.BRACE) values++
  }
  return values > VISITOR_VALUES_MAX
}

function lossOfBody(body: Uint8Array): JsonLoss | null {
  const json = utf8.decode(body)
  const loss = parsedOrNull(() => jsonLoss(json, checkNumber))
  // The routes report a syntax error.
  return loss !== null && parsedOrNull(() => [JSON.parse(json)]) !== null ? loss : null
}

function lossOfSearch(search: string): JsonLoss | null {
  if (!search.includes('%')) return null
  const isText = (escapes: string): boolean =>
    parsedOrNull(() => decodeURIComponent(escapes)) !== null
  const pairs = search.slice(1).split('&')
  const [field] = pairs.find(pair => pair.match(ESCAPES)?.every(isText) === false)?.split('=') ?? []
  return field === undefined ? null : { field, message: 'is not UTF-8; send bytes in base64' }
}

/** Runs the routes without an effect. They may know a better response: 404, 405, or the result that an earlier release has stored for this request. */
async function refuse(
  routes: PlainRoutes,
  request: PlainRequest,
  loss: JsonLoss,
  recalls: boolean,
): Promise<PlainResponse> {
  const response = await routes({
    ...request,
    propose: async (_command, requested) =>
      recalls && request.hasKey ? request.propose(NOTHING, requested) : NOTHING,
    query: async () => NOTHING,
  })
  if (response.status !== 400 && response.body.length > 0) return response
  const code = request.method === 'POST' ? 'BAD_BODY' : 'BAD_QUERY'
  return problemResponse(400, { code, detail: lossText(loss), errors: [loss] })
}
