/**
 * Requests the URLs of `--stage-probe` from the gateways of a rollout's stage, and decides which
 * responses pass. Each of these requests is a "probe". A status of 400 or more fails, and so does a
 * redirect if a gateway without the change responds to the same URL with a 2xx status.
 *
 * The leader sends the requests to members (observer.ts). The leader cannot connect to an edge, so
 * an edge sends the requests to its own nginx (rollouts.ts).
 */
import { messageOf } from '../../lib/pure/error-message.ts'
import { BROKEN_OFF, requestPage } from '../traffic/feature.ts'
import { textWithRemedy } from './statistics.ts'

/** The gateway to which probes are sent: its name, its address (`host`) and its ports. */
export interface ProbeTarget {
  readonly node: string
  readonly host: string
  /**
   * The ports on which the gateway serves sites, for a URL without a port. If `ports` is null, as
   * when config sync tries new nginx files on one gateway, the URL's own port is used, and the
   * certificate is verified.
   */
  readonly ports: { readonly http: number; readonly https: number } | null
}

/** Gets the results of probes from one gateway, whose name is `node`. */
export interface GatewayProber {
  readonly node: string
  /** Resolves to the HTTP status, or to a text that says why the request has failed. */
  resultOf(url: string): Promise<number | string>
}

export function createGatewayProber(target: ProbeTarget): GatewayProber {
  return {
    node: target.node,
    resultOf: url => requestFromGateway(new URL(url), target).catch(messageOf),
  }
}

/**
 * Requests every URL from every changed gateway. Returns the first failure, or null.
 * @param unchanged a gateway without the change, with which redirects are compared. If there is no
 * such gateway, every redirect passes.
 */
export async function probeAll(
  urls: readonly string[],
  changed: readonly GatewayProber[],
  unchanged: GatewayProber | null,
): Promise<string | null> {
  const failureOf = async (url: string, gateway: GatewayProber): Promise<string | null> => {
    const { origin, pathname } = new URL(url)
    const label = `${gateway.node}: ${origin}${pathname}`
    const status = await gateway.resultOf(url)
    if (typeof status === 'string') return `${label}: ${status}`
    if (status >= 400) return `${label} answers ${status}`
    if (status < 300 || !unchanged) return null

    const unchangedStatus = Number(await unchanged.resultOf(url))
    const isPageElsewhere = unchangedStatus >= 200 && unchangedStatus < 300
    if (!isPageElsewhere) return null
    const text = `${label} answers ${status}, and ${unchangedStatus} elsewhere`
    // `textWithRemedy` appends the advice to add `--stage-expect redirects` if the redirect is
    // intended.
    return textWithRemedy({ signal: 'redirects', text })
  }

  const failures = urls.flatMap(url => changed.map(gateway => failureOf(url, gateway)))
  return (await Promise.all(failures)).find(failure => failure !== null) ?? null
}

/**
 * Requests the URL from one gateway. It connects to the gateway's address, because DNS could
 * resolve the URL's host to any gateway of the fleet.
 */
async function requestFromGateway(
  url: URL,
  { host, ports }: ProbeTarget,
): Promise<number | string> {
  const { status, isBrokenOff } = await requestPage(url, {
    host,
    userAgent: 'raft-nginx canary',
    // The certificate is not verified, because a staged change cannot change certificates, and a
    // new site has no certificate yet.
    ...(ports && {
      port: url.port || ports[url.protocol === 'https:' ? 'https' : 'http'],
      rejectUnauthorized: false,
    }),
  })
  // A successful status does not count if the body of the response was cut short. `BROKEN_OFF` is
  // the text for that failure.
  return isBrokenOff && status < 300 ? BROKEN_OFF : status
}
