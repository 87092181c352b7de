/** Which headers of a state machine's response the agent passes on. */
import { unescape as unescapeUrl } from 'node:querystring'
import { HOP_BY_HOP } from '../../../server/http/hop-by-hop.ts'
import type { ResponseHeaders } from '../../shared/protocol.ts'

/** A token and a field value of RFC 9110, the name in lower case. */
const NAME = /^[a-z0-9!#$%&'*+.^_`|~-]+$/
const NOT_IN_VALUE = /[^\t -~\x80-\xff]/
/** Gateways and agents act on these headers. In nginx's variables, `_` and `-` are the same. */
const OURS =
  /^x[-_]raft[-_](?:index|term|node|served[-_]by|leader|staleness[-_]ms|noted|close|site|status|answer|verdict|claim)$/
/** The gateway's internal locations. A machine may name any other, like every backend. */
const OUR_LOCATION = /^\s*(?:@raft_|\/_raft\/)/
/** The agent reads these headers, and expects one value for each. */
const SINGLE = ['content-length', 'content-type', 'location']

export function allowedHeaders(given: unknown): ResponseHeaders {
  const headers: ResponseHeaders = {}
  if (typeof given !== 'object' || given === null || given instanceof Uint8Array) return headers
  for (const [name, value] of Object.entries(given)) {
    if (!NAME.test(name) || OURS.test(name) || HOP_BY_HOP.includes(name)) continue
    const values: unknown[] = Array.isArray(value) ? value : [value]
    if (values.length > 0 && values.every(each => isAllowed(name, each)))
      headers[name] = SINGLE.includes(name) ? values[0] : value
  }
  return headers
}

function isAllowed(name: string, value: unknown): boolean {
  if (typeof value !== 'string' || NOT_IN_VALUE.test(value)) return false
  if (name === 'content-length') return /^\d{1,15}$/.test(value)
  return name !== 'x-accel-redirect' || !OUR_LOCATION.test(unescapeUrl(value))
}
