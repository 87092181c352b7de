/**
 * The part of `raft-nginx explain` that predicts a site's access checks: its address lists, its
 * users and passwords, and its access service, an external URL that nginx asks whether a request
 * may pass. The predictions must match the nginx configuration that sites/site/render/access.ts
 * writes. site-steps.ts uses all these checks, and stream-steps.ts uses only the address lists.
 *
 * A `Visit` is the request to explain. The `Trail` collects the steps that the command prints:
 * `note` adds a step, and `end` adds the step that ends the request. The effect `may-answer` marks
 * a step that might end the real request.
 */

import { hash } from 'node:crypto'
import type { Outcome } from '../model/explain.ts'
import { contains, parseNetwork } from '../model/network.ts'
import type { Access } from '../model/sites/access.ts'
import { hashPassword } from '../model/sites/passwords.ts'
import { maskUrl } from '../model/sites/secrets.ts'
import type { Site } from '../model/sites/site.ts'
import { basicCredentialsOf } from './script.ts'
import type { Visit } from './visit.ts'
import { refused, Trail } from './world.ts'

/**
 * Returns the refusal, or null if the request is allowed.
 * @param address the visitor's address. Null means that the user has given no address. The visitor
 * then matches only the network `0.0.0.0/0`.
 */
export function checkAccess(
  { service, ...access }: Access,
  visit: Visit,
  address: string | null,
  trail: Trail,
): Outcome | null {
  const addressRefusal = checkAddress(access, address, trail)
  // No password admits a denied address.
  const isDenied = checkAddress({ deny: access.deny }, address, new Trail()) !== null
  const isOneCheckEnough = access.satisfy === 'any' && !isDenied
  if (isOneCheckEnough) {
    const text = addressRefusal
      ? 'the address is not allowed, so a password is needed'
      : 'this address needs no password'
    trail.note('access', text)
  }

  // With `satisfy any`, an allowed address or a password is enough. Otherwise both checks must
  // pass.
  const refusal = isOneCheckEnough
    ? addressRefusal && checkUser(access, visit, trail)
    : (addressRefusal ?? checkUser(access, visit, trail))
  if (refusal !== null) return trail.end('access', refusal)

  if (service !== undefined) {
    const onRefusal = service.signIn
      ? `401 leads to ${maskUrl(service.signIn)}`
      : '401 and 403 refuse it'
    const text = `${maskUrl(service.url)} is asked: 2xx lets the request in, ${onRefusal}`
    trail.mayAnswer('access', text)
  }
  return null
}

/** Applies the site's address lists, `deny` first. Returns the refusal, or null. */
export function checkAddress(
  { allow, deny = [] }: Access,
  address: string | null,
  trail: Trail,
): Outcome | null {
  const covers = (network: string) =>
    address === null
      ? network === '0.0.0.0/0'
      : contains(parseNetwork(network), parseNetwork(address))
  const addressText = address ?? 'an address that is on no list'
  const denied = deny.find(covers)
  const allowed = allow?.find(covers)

  const refuse = (text: string) => refused('access-list', 403, text)
  if (denied !== undefined) return refuse(`the site denies ${denied}`)
  if (allowed !== undefined) trail.note('access', `the site allows ${allowed}`)
  else if (allow !== undefined)
    return refuse(`the site allows only ${networksText(allow)}, and not ${addressText}`)
  else if (deny.length > 0) trail.note('access', `the site does not deny ${addressText}`)
  return null
}

function networksText(networks: readonly string[]): string {
  return networks.length > 4 ? `${networks.length} networks` : networks.join(', ') || 'nobody'
}

/** Checks HTTP basic authentication. Returns the refusal, or null. */
function checkUser({ users }: Access, visit: Visit, trail: Trail): Outcome | null {
  // `isSignedIn` is set when a recent real request is replayed against a planned change, and that request is taken to
  // have had the right password.
  if (users === undefined || visit.isSignedIn) return null
  const credentials = basicCredentialsOf(visit)
  const refuse = (text: string) => refused('authentication', 401, text)
  if (credentials === null)
    return refuse('the site asks for a user and a password, and the request has none')
  const { user, password } = credentials
  if (!Object.hasOwn(users, user)) return refuse(`the site has no user ${JSON.stringify(user)}`)

  const isRight = matchesHash(password, users[user] ?? '')
  if (isRight === false) return refuse(`the password of ${user} is wrong`)
  if (isRight) trail.note('access', `the password of ${user} is right`)
  else trail.mayAnswer('access', `nginx checks the password of ${user}`)
  return null
}

/**
 * Whether the password matches the stored hash. Returns null for a kind of hash that only nginx can
 * verify.
 */
function matchesHash(password: string, stored: string): boolean | null {
  if (stored.startsWith('$apr1$')) return hashPassword(password, stored) === stored
  return stored.startsWith('{SHA}') ? stored === `{SHA}${hash('sha1', password, 'base64')}` : null
}

// The part of `raft-nginx explain` that predicts how a site with client certificates (mutual TLS)
// treats a request. The predictions must match the nginx configuration that
// sites/site/render/tls.ts writes.
//
// The request to explain, the `Visit`, cannot carry a certificate. So the explanation only notes in
// its `Trail` of steps that nginx may refuse the certificate, and continues as if the visitor had a
// valid certificate.

export const NO_CLIENT_CERTIFICATE: Outcome = refused(
  'authentication',
  403,
  'the site needs a client certificate, which cannot be sent over plain HTTP; use https://',
)

/**
 * Whether the site requires a client certificate, but the request uses plain HTTP and so cannot
 * carry a certificate.
 */
export function lacksClientCertificate({ clientCertificates }: Site, { scheme }: Visit): boolean {
  return clientCertificates !== undefined && !clientCertificates.optional && scheme === 'http'
}

/**
 * Predicts the checks of the TLS handshake, which nginx makes before any rule. Returns the refusal,
 * or null if a request with a valid certificate goes on.
 */
export function checkClientCertificate(site: Site, visit: Visit, trail: Trail): Outcome | null {
  if (site.clientCertificates === undefined || visit.scheme === 'http') return null

  const { optional } = site.clientCertificates
  // `serverName` is the name in the TLS handshake (SNI), and `host` is the name in the Host header.
  if (visit.serverName === null && !optional) {
    const text =
      'the site needs a client certificate, which it accepts only if the TLS handshake has a server name (SNI)'
    return trail.end('access', refused('authentication', 400, text))
  }
  if (visit.serverName !== null && visit.serverName !== visit.host) {
    const text = `the site has client certificates, so the handshake must name ${visit.host} too`
    return trail.end('access', refused('bad-request', 421, text))
  }

  const text = optional
    ? "nginx answers 400 to a client certificate that is not from the site's roots; visitors without a certificate are let in"
    : 'nginx answers 400 unless the visitor has a client certificate from a CA that the site trusts'
  trail.mayAnswer('access', text)
  return null
}
