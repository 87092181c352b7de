/**
 * Code that a token with `deploy:NAME` has deployed must not get an admin's rights. This file says when a host cannot prevent that,
 * and keeps the tokens of callers from such code.
 */

import { operatorsFileOf } from '../../../../lib/os/operators-file.ts'
import { parsedOrNull } from '../../../../lib/pure/parsed-or-null.ts'
import { tokenIn } from '../../../../platform/http/head.ts'
import { HostUsers } from '../../../../platform/http/host-users.ts'
import { StoreKey } from '../../../../platform/key-file.ts'
import type { Config } from '../../../../platform/settings/config.ts'
import { locationForClient } from '../../../shared/machine-host.ts'
import type { PassedRequest, ResponseHeaders } from '../../../shared/protocol.ts'
import { headerOf } from '../../requests/streams/event-source.ts'

/** The host must not run confined code. The message has the reason and the remedy. */
export class Exposed extends Error {
  override readonly name = 'Exposed'
}

/**
 * Returns a function that says how a state machine could get an admin's rights even in a sandbox, or null if it could not. A machine runs as
 * the agent's user, and can hide that a connection is its own.
 * @param hasTokens whether operators need a token too
 */
export function exposureOf(
  { config, edge }: { readonly config: Config; readonly edge: object | null },
  hasTokens: () => boolean,
): () => string | null {
  const ownUser = { uid: process.geteuid?.() ?? 0, name: '' }
  const isOperator = new HostUsers(operatorsFileOf(config.file)).isOperator(ownUser)
  return () => {
    if (config.peersOpen)
      return 'the setting peer_insecure lets everybody act as a node. Replace it by peer_tls'
    if (config.peers === null && edge === null)
      return "agents do not authenticate each other, so the agent's user can act as a node. Set peer_tls"
    if (isOperator && !hasTokens())
      return `the agent's user is an operator, who needs no token. Run "raft-nginx acl bootstrap", or "acl enable" if you have an admin's token`
    return null
  }
}

/** Only this run of the agent can read what it has encrypted with this key. */
const KEY = new StoreKey()
/** No secret of a token begins like this. */
const SEALED = 'sealed:'

type Head = Pick<PassedRequest, 'headers' | 'caller'>

function tokenInHeaders(request: Head): string | null {
  return request.caller?.site ? null : tokenIn(name => headerOf(request, name))
}

/** Encrypts the caller's token. A process cannot do without it, because it hands the token back with the commands of its routes. */
export function withSealedToken(request: PassedRequest): PassedRequest {
  const token = tokenInHeaders(request)
  if (token === null) return request
  const sealed = SEALED + KEY.encrypt(token)
  return { ...request, headers: request.headers.map(text => text.replaceAll(token, sealed)) }
}

/** The token of the client whose request a process has handed back. */
export function unsealedToken(request: Head): string | null {
  const token = tokenInHeaders(request)
  if (!token?.startsWith(SEALED)) return token
  return parsedOrNull(() => KEY.decrypt(token.slice(SEALED.length)))
}

/** Matches a reference that may lead out of its base, by the rules of any client. */
const LEAVES_BASE = /^\/|^[^?#/]*:|^[^?#]*(?:\.\.|%2e|[\\\s])/i

/**
 * Whether the response sends a caller with a token away from the machine. Clients send `X-Consul-Token` wherever a redirect leads, and
 * `X-Accel-Redirect` could name another machine's route that redirects.
 */
export function redirectsToken(
  name: string,
  request: Head,
  { status, headers }: { readonly status: number; readonly headers: ResponseHeaders },
): boolean {
  const { location = [], 'x-accel-redirect': internal = [] } = headers
  const prefix = `/fsm/${name}`
  const leaves = (target: string): boolean =>
    LEAVES_BASE.test(locationForClient(target, prefix).replace(new RegExp(`^${prefix}/`), './'))
  const targets = [internal, status >= 300 && status <= 399 ? location : []].flat()
  return targets.some(leaves) && tokenInHeaders(request) !== null
}
