/** Which requests may get a response that is meant for one visitor only. For nginx's configuration and for `explain`. */
import type { SiteLocation } from './parts.ts'

/** Request headers that carry a credential, or the identity that a proxy in front of the gateway has verified. */
export const CREDENTIAL_HEADERS: readonly string[] = [
  'Authorization',
  'Cookie',
  'Proxy-Authorization',
  'X-Authorization',
  'X-Api-Key',
  'Api-Key',
  'Apikey',
  'X-Api-Token',
  'X-Auth-Key',
  'X-Auth-Token',
  'X-Access-Token',
  'X-Session-Id',
  'X-Session-Token',
  'X-Token',
  'Private-Token',
  'Job-Token',
  'X-Consul-Token',
  'X-Vault-Token',
  'X-Emby-Authorization',
  'X-Emby-Token',
  'X-Plex-Token',
  'X-Goog-Api-Key',
  'Ocp-Apim-Subscription-Key',
  'Remote-User',
  'X-Forwarded-User',
  'X-Auth-Request-User',
  'Cf-Access-Jwt-Assertion',
  'X-Goog-Iap-Jwt-Assertion',
  'X-Amzn-Oidc-Identity',
  'Client-Cert',
  'X-Forwarded-Client-Cert',
]

/** Behind an access service, only the servers can tell that a response may be stored. */
export function defaultCacheTime({ cache, cacheShared, access }: SiteLocation): string | null {
  return typeof cache === 'string' && (cacheShared || access?.service === undefined) ? cache : null
}

/** An access service that names no visitor may have recognised one by anything, so each request counts as having credentials. */
export function hasUnnamedVisitors({ cacheShared, access }: SiteLocation): boolean {
  return !cacheShared && access?.service !== undefined && !access.service.headers?.length
}

export function credentialHeadersOf(location: SiteLocation): string[] {
  return location.cacheShared ? [] : [...CREDENTIAL_HEADERS, ...(location.credentialHeaders ?? [])]
}

/** A request with one of these goes past the cache: a signature covers the whole request, and preconditions are for the backend (RFC 9111, 4.3.2). */
export const UNCACHED_HEADERS: readonly string[] = [
  'Authorization',
  'If-Match',
  'If-Unmodified-Since',
]
