/**
 * What the agent's probes need from nginx: an address to connect to, and a response that involves
 * no rule, log or backend.
 */
import { isIP } from 'node:net'
import {
  comment,
  directive,
  location,
  type Statements,
} from '../../../compiler/output/directives.ts'
import { text, verbatim } from '../../../compiler/output/values.ts'
import {
  PROBE_PATH,
  type ProbeSocket,
  probeResponse,
  servesPlainHttp,
} from '../../../compiler/site-probe.ts'
import { ANY_IPV4, ANY_IPV6, normalAddress } from '../../../nginx/config/listen.ts'
import type { SiteScope } from './context.ts'
import type { Endpoint } from './listeners.ts'

/** No client can request this location, because its name has no leading slash. */
const NAME = 'raft-probe'
const PATTERN = `^${PROBE_PATH.replaceAll('.', '\\.')}\\z`

/** This rewrite runs before the rules. */
export function probeRewrite(scope: SiteScope): Statements {
  if (!isProbed(scope)) return []
  return [
    comment('The agent asks for this path to see that nginx serves the site.'),
    directive('rewrite', verbatim(PATTERN), NAME, 'last'),
  ]
}

/** `return` runs before limits and passwords, and uses no error page when it has a text. */
export function probeLocation(scope: SiteScope): Statements {
  if (!isProbed(scope)) return []
  const response = directive('return', 404, text(probeResponse(scope.names[0] ?? '')))
  return [location({ exact: NAME }, [directive('access_log', 'off'), response])]
}

function isProbed({ site, isGenerated }: SiteScope): boolean {
  return isGenerated && servesPlainHttp(site)
}

/** @param only the setting `sites.address` */
export function probeSocketsOf(endpoints: readonly Endpoint[], only: string | null): ProbeSocket[] {
  const preferred = only === null ? ['127.0.0.1', '::1'] : [normalAddress(only)]
  return endpoints.flatMap(({ sockets, port, isTls, isUdp }) => {
    const at = (address: string) => sockets.find(each => each.address === address)
    const others = only === null ? sockets.map(({ address }) => address).filter(isIP) : []
    for (const address of isUdp ? [] : [...preferred, ...others]) {
      const socket = at(address) ?? at(isIP(address) === 6 ? ANY_IPV6 : ANY_IPV4)
      if (socket === undefined) continue
      const hasProxyProtocol = socket.shared.some(own => own.parameters.includes('proxy_protocol'))
      return { address, port, isTls, hasProxyProtocol }
    }
    return []
  })
}
