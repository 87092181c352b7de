/** The settings `sites.http`, `sites.https` and `sites.address` of a gateway. */
export interface Ports {
  readonly http: number
  readonly https: number
  readonly address?: string | null
}

/**
 * Whether visitors may reach the gateway's ports by 80 and 443, as with `docker run -p 443:8143`. The redirect to HTTPS then
 * names a port only if the visitor has named one.
 */
export function isForwarded({ http, https, address }: Ports): boolean {
  return http !== 80 && https !== 443 && !/^(?:127\.|::1$)/.test(address ?? '')
}
