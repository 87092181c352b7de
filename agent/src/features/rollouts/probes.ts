/** Requests to the gateways of a stage. The leader sends them to members. An edge has no open port, so it sends them to itself. */
import { isIP } from 'node:net'
import { messageOf } from '../../lib/error-message.ts'
import { openRequest, targetOf } from '../../os/http-request.ts'

const PROBE_MS = 3_000

export interface ProbeTarget {
  readonly node: string
  readonly host: string
  /** Where it serves sites, for a URL without a port. Null: the URL is taken as it is, and its certificate is verified. */
  readonly ports: { readonly http: number; readonly https: number } | null
}

/** A gateway, and how it responds to the probes. */
export interface Probed {
  readonly node: string
  /** Resolves to the status, or to why the request has failed. */
  resultOf(url: string): Promise<number | string>
}

export function probedAt(target: ProbeTarget): Probed {
  return { node: target.node, resultOf: url => statusOf(new URL(url), target).catch(messageOf) }
}

/**
 * Returns the first failure, or null.
 * @param unchanged a redirect fails where this gateway gives a page; null: redirects pass
 */
export async function probeAll(
  urls: readonly string[],
  changed: readonly Probed[],
  unchanged: Probed | null,
): Promise<string | null> {
  const failureOf = async (url: string, target: Probed): Promise<string | null> => {
    const { origin, pathname } = new URL(url)
    const shown = `${target.node}: ${origin}${pathname}`
    const status = await target.resultOf(url)
    if (typeof status === 'string') return `${shown}: ${status}`
    if (status >= 400) return `${shown} answers ${status}`
    const usual = status >= 300 && unchanged ? Number(await unchanged.resultOf(url)) : 0
    return usual >= 200 && usual < 300 ? `${shown} answers ${status}, and ${usual} elsewhere` : null
  }
  const all = urls.flatMap(url => changed.map(target => failureOf(url, target)))
  return (await Promise.all(all)).find(failure => failure !== null) ?? null
}

/** Requests the URL from the target, whichever host the URL names: that name leads to any gateway of the fleet. */
async function statusOf(url: URL, { host, ports }: ProbeTarget): Promise<number> {
  const target = targetOf(url)
  const headers = { Host: url.host, 'User-Agent': 'raft-nginx canary' }
  const name = isIP(target.host ?? '') === 0 && { servername: url.hostname }
  const ofSites = ports && {
    port: target.port ?? ports[target.tls ? 'https' : 'http'],
    // Certificates are no part of a staged change, and a new site has none yet.
    rejectUnauthorized: false,
  }
  const request = { ...target, ...name, ...ofSites, host, headers, timeoutMs: PROBE_MS }
  return (await openRequest(request)).destroy().statusCode ?? 0
}
