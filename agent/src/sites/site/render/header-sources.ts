/**
 * Renders the values of the options `requestHeadersFrom` and `headersFrom`, which fill a header
 * with a fact about the request: `X-Id: request-id` becomes `$request_id`. nginx does not
 * percent-decode any of these variables, so a visitor cannot put a line break into a header.
 */
import { template, text, type Value, variable } from '../../compiler/output/values.ts'
import type { HeaderSource } from '../../model/sites/options/header-sources.ts'
import type { Site } from '../../model/sites/site.ts'

/**
 * The nginx value of each fact. `$raft_scheme` and `$raft_port` are the scheme and the port that
 * the visitor has used, even behind a trusted proxy.
 */
const VALUES: Readonly<Record<HeaderSource, Value>> = {
  'client-address': variable('remote_addr'),
  'client-port': variable('remote_port'),
  'request-id': variable('request_id'),
  'request-start': template`t=$msec`,
  scheme: variable('raft_scheme'),
  host: variable('host'),
  port: variable('raft_port'),
  method: variable('request_method'),
  uri: variable('request_uri'),
  'tls-version': variable('ssl_protocol'),
  'client-certificate': variable('ssl_client_escaped_cert'),
  'client-certificate-subject': variable('ssl_client_s_dn'),
  'client-certificate-issuer': variable('ssl_client_i_dn'),
  'client-certificate-serial': variable('ssl_client_serial'),
  'client-certificate-fingerprint': variable('ssl_client_fingerprint'),
  'client-certificate-status': variable('ssl_client_verify'),
}

/**
 * Returns each header with its nginx value. If the site asks for no client certificate, the values
 * about a client certificate are empty. The connection may still have a certificate, but then
 * another site has verified it, with other roots.
 */
export function sourcedHeaders(
  { clientCertificates }: Site,
  sources: Readonly<Record<string, HeaderSource>> = {},
): [name: string, value: Value][] {
  const isUnverified = (source: HeaderSource) =>
    clientCertificates === undefined && source.startsWith('client-certificate')
  return Object.entries(sources).map(([name, source]) => [
    name,
    isUnverified(source) ? text('') : VALUES[source],
  ])
}
