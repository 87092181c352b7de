/**
 * Request headers from which applications read the client's address or the URL, besides `X-Forwarded-For`, `X-Forwarded-Proto`,
 * `X-Forwarded-Host` and `X-Real-IP`. A visitor could forge them, so they pass only from a trusted proxy.
 */
export const FORWARDING_HEADERS: readonly string[] = [
  'Forwarded',
  'Forwarded-For',
  'X-Forwarded',
  'X-Forwarded-Method',
  'X-Forwarded-Port',
  'X-Forwarded-Prefix',
  'X-Forwarded-Protocol',
  'X-Forwarded-Scheme',
  'X-Forwarded-Server',
  'X-Forwarded-Ssl',
  'X-Forwarded-Uri',
  'X-Original-Forwarded-For',
  'X-Original-URI',
  'X-Original-URL',
  'X-Rewrite-URL',
  'Client-IP',
  'X-Client-IP',
  'X-Cluster-Client-IP',
  'True-Client-IP',
  'CF-Connecting-IP',
  'Fastly-Client-IP',
]
