/**
 * The URLs of `--stage-probe`: who requests them, and which responses pass. The leader sends them to members. An edge has no open
 * port, so it sends them to itself.
 */
import { messageOf } from '../../lib/error-message.ts'
import { BROKEN_OFF, requestPage } from '../traffic/feature.ts'
import { withRemedy } from './finding.ts'

export interface ProbeTarget {
  readonly node: string
  readonly host: string
  /**
   * The ports on which the gateway serves sites, for a URL without a port. If this is null, the
   * URL's port is used and the certificate is verified.
   */
  readonly ports: { readonly http: number; readonly https: number } | null
}

/** A gateway, and how it responds to the probes. */
export interface Probed {
  readonly node: string
  /** Resolves to the status, or to why the request has failed. */
  resultOf(url: string): Promise<number | string>
}

export function probedAt(target: ProbeTarget): Probed {
  return { node: target.node, resultOf: url => resultAt(new URL(url), target).catch(messageOf) }
}

/**
 * Returns the first failure, or null.
 * @param unchanged a gateway without the change. A redirect fails if that gateway serves a page
 * instead. With null, redirects pass.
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
    if (!(usual >= 200 && usual < 300)) return null
    const text = `${shown} answers ${status}, and ${usual} elsewhere`
    return withRemedy({ signal: 'redirects', text })
  }
  const all = urls.flatMap(url => changed.map(target => failureOf(url, target)))
  return (await Promise.all(all)).find(failure => failure !== null) ?? null
}

/** Requests the URL from the target, whichever host the URL names: that name leads to any gateway of the fleet. */
async function resultAt(url: URL, { host, ports }: ProbeTarget): Promise<number | string> {
  const { status, isBrokenOff } = await requestPage(url, {
    host,
    userAgent: 'raft-nginx canary',
    // Certificates are no part of a staged change, and a new site has none yet.
    ...(ports && {
      port: url.port || ports[url.protocol === 'https:' ? 'https' : 'http'],
      rejectUnauthorized: false,
    }),
  })
  return isBrokenOff && status < 300 ? BROKEN_OFF : status
}
