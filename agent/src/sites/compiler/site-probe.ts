/** What the compiler and its agent agree on, so that the agent can probe the sites of their nginx: see sites/traffic/probes. */
import { hash } from 'node:crypto'
import { z } from 'zod'
import type { Site } from '../model/sites/site.ts'

/** Where this host reaches one port of the sites. */
export const probeSocket = z.object({
  address: z.string().max(50),
  port: z.int().min(1).max(65_535),
  isTls: z.boolean(),
  hasProxyProtocol: z.boolean(),
})
export type ProbeSocket = z.infer<typeof probeSocket>

export const PROBE_PATH = '/.well-known/raft-nginx-probe'

/** Such a site responds to `PROBE_PATH` itself. For any other, the TLS handshake shows whether nginx knows a name. */
export function servesPlainHttp({ tls, keepHttp }: Pick<Site, 'tls' | 'keepHttp'>): boolean {
  return tls === 'off' || keepHttp === true
}

/** The body of that response. Anybody may ask, so it does not tell the site's main name. */
export function probeResponse(id: string): string {
  return `raft-nginx ${hash('sha256', id).slice(0, 16)}`
}
