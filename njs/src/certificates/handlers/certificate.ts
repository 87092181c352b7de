import { chain, challenge } from '../rows.ts'

/** One function for both, because each export of `raft_site` costs every request. A handshake has no URI. */
export default function certificate(r: NginxHTTPRequest): string {
  if (!r.uri) return chain(r)
  challenge(r)
  return ''
}
