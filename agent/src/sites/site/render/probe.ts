/**
 * Renders what the agent needs to probe a site, that is, to check that nginx really serves the
 * site. A site that serves plain HTTP responds to `PROBE_PATH` with a 404 that has a known text; no
 * rule, log or backend is involved. A site with only HTTPS needs no such lines, because the agent
 * probes it by a TLS handshake. This file also chooses the addresses to which probes connect.
 */
import { isIP } from 'node:net'
import { ANY_IPV4, ANY_IPV6, normalAddress } from '../../../nginx/config/listen.ts'
import { comment, directive, location, type Statements } from '../../compiler/output/directives.ts'
import { text, verbatim } from '../../compiler/output/values.ts'
import {
  PROBE_PATH,
  type ProbeSocket,
  probeResponse,
  servesPlainHttp,
} from '../../compiler/site-probe.ts'
import type { SiteScope } from './context.ts'
import type { Endpoint } from './listeners.ts'

/** No client can request this location, because its name has no leading slash. */
const NAME = 'raft-probe'
const PATTERN = `^${PROBE_PATH.replaceAll('.', '\\.')}\\z`

/**
 * Rewrites a request for `PROBE_PATH` to the probe location. These lines run before bans and rate
 * limits.
 */
export function probeRewrite(scope: SiteScope): Statements {
  if (!isProbed(scope)) return []
  return [
    comment('The agent asks for this path to see that nginx serves the site.'),
    directive('rewrite', verbatim(PATTERN), NAME, 'last'),
  ]
}

/**
 * Returns the location that responds to probes. Limits and passwords do not apply to a probe,
 * because nginx runs `return` before them. Error pages do not apply either, because the `return`
 * has a text.
 */
export function probeLocation(scope: SiteScope): Statements {
  if (!isProbed(scope)) return []
  const response = directive('return', 404, text(probeResponse(scope.names[0] ?? '')))
  return [location({ exact: NAME }, [directive('access_log', 'off'), response])]
}

/** `isGenerated` is false for the output of `site show --nginx`, which the agent does not probe. */
function isProbed({ site, isGenerated }: SiteScope): boolean {
  return isGenerated && servesPlainHttp(site)
}

/**
 * Returns one address for each TCP port, at which the agent can reach the sites. A loopback address
 * is preferred.
 * @param onlyAddress the setting `sites.address`
 */
export function probeSocketsOf(
  endpoints: readonly Endpoint[],
  onlyAddress: string | null,
): ProbeSocket[] {
  const preferred = onlyAddress === null ? ['127.0.0.1', '::1'] : [normalAddress(onlyAddress)]
  return endpoints.flatMap(({ sockets, port, isTls, isUdp }) => {
    const socketAt = (address: string) => sockets.find(socket => socket.address === address)
    const others = onlyAddress === null ? sockets.map(({ address }) => address).filter(isIP) : []

    for (const address of isUdp ? [] : [...preferred, ...others]) {
      const socket = socketAt(address) ?? socketAt(isIP(address) === 6 ? ANY_IPV6 : ANY_IPV4)
      if (socket === undefined) continue
      // `socket.shared` lists the operator's `listen` lines for the same socket.
      const hasProxyProtocol = socket.shared.some(line =>
        line.parameters.includes('proxy_protocol'),
      )
      return { address, port, isTls, hasProxyProtocol }
    }
    return []
  })
}
