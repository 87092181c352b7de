/// <reference path="./proxy-from-env.d.ts" />
/** Chooses the HTTP proxy for an endpoint from `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, and connects through it. */
import { Agent as HttpAgent } from 'node:http'
import { Agent as HttpsAgent } from 'node:https'
import { HttpProxyAgent } from 'http-proxy-agent'
import { HttpsProxyAgent } from 'https-proxy-agent'
import { getProxyForUrl } from 'proxy-from-env'
import { parsedOrNull } from '../pure/parsed-or-null.ts'
import { trustedRoots } from './trusted-roots.ts'

/** An unused connection is closed before a firewall forgets it. */
const IDLE_MS = 15_000

/**
 * Returns null if the endpoint is to be reached directly.
 * @throws Error that names a malformed variable. It shows neither the value nor the endpoint, which may be secret
 */
export function proxyFor(endpoint: string): URL | null {
  if (getProxyForUrl(endpoint) === '') return null
  const own = endpoint.startsWith('https:') ? 'https_proxy' : 'http_proxy'
  const names = [own, 'all_proxy'].flatMap(name => [name, name.toUpperCase()])
  const variable = names.find(name => process.env[name]) ?? own
  const text = process.env[variable] ?? ''
  // The library gives `HOST:PORT` the scheme of the endpoint. For curl and other programs it means `http://HOST:PORT`.
  const proxy = parsedOrNull(() => new URL(text.includes('://') ? text : `http://${text}`))
  if (proxy !== null && isUsable(proxy)) return proxy
  throw new Error(
    `${variable} is not of the form http://[USER:PASSWORD@]HOST:PORT. Percent-encode special characters of the password. To connect directly, add the host to NO_PROXY`,
  )
}

interface AgentSettings {
  /** The endpoint's roots, as PEM. By default, and for the proxy, the agent trusts the CAs of `trusted-roots.ts`. */
  readonly ca?: string | null
  readonly idleMs?: number
}

/** For requests to `endpoint`. @param proxy null: it connects directly */
export function agentFor(
  endpoint: string,
  proxy: URL | null,
  { ca = null, idleMs = IDLE_MS }: AgentSettings = {},
): HttpAgent {
  const ofProxy = proxy?.protocol === 'https:' ? { secureContext: trustedRoots() } : {}
  const options = { keepAlive: true, timeout: idleMs, ...ofProxy }
  if (endpoint.startsWith('http:')) {
    return proxy === null ? new HttpAgent(options) : new HttpProxyAgent(proxy, options)
  }
  const tls = ca === null ? { secureContext: trustedRoots() } : { ca }
  if (proxy === null) return new HttpsAgent({ ...options, ...tls })
  const agent = new HttpsProxyAgent(proxy, options)
  // The constructor's options are for the connection to the proxy, and these for the connection through it.
  // Without `secureEndpoint` the agent guesses from the call stack, and never reuses a tunnel.
  Object.assign(agent.options, tls, { secureEndpoint: true })
  return agent
}

function isUsable({ protocol, username, password, pathname, search, hash }: URL): boolean {
  // An unencoded `/`, `?` or `#` in the password begins a path, query or fragment.
  const hasOnlyAuthority = `${pathname}${search}${hash}` === '/'
  const isDecodable = parsedOrNull(() => decodeURIComponent(`${username}:${password}`)) !== null
  return /^https?:$/.test(protocol) && hasOnlyAuthority && isDecodable
}
