/**
 * Defines the nginx variables for the headers `Host` and `X-Forwarded-Host` that backends get.
 * nginx's own `$host` lacks the port, which applications need to build links.
 */
import { comment, entry, map, VOLATILE } from '../../compiler/output/directives.ts'
import { type Value, variable } from '../../compiler/output/values.ts'

/**
 * The value of `Host` for a request whose own `Host` header has a port. Without a cache
 * (`$upstream_cache_status` is empty), the backend gets that port. With a cache, the backend gets
 * the port only if it is the one on which nginx has received the request. Otherwise a visitor could
 * put a false port into the links of a cached page.
 */
const HOST_WITH_PORT = variable('rn_host_with_port', [
  comment(
    "A cached response is for all visitors, so its request may name no port but this server's.",
  ),
  map('$http_host/$upstream_cache_status/$server_port', 'rn_host_with_port', [
    VOLATILE,
    entry(String.raw`~:(\d{1,5})//`, '$host:$1'),
    entry(String.raw`~:(\d{1,5})/\w+/\1$`, '$host:$1'),
    entry('default', '$host'),
  ]),
])

/** The value of `Host`: `$host`, with the port if the visitor has named one. */
export const HOST: Value = variable('rn_host', [
  comment('$host, with the port that the visitor has named.'),
  map('$http_host', 'rn_host', [VOLATILE, entry('~:', HOST_WITH_PORT), entry('default', '$host')]),
])

/** The host that a trusted proxy has reported, or empty. sites/rules/proxies/native.ts defines it. */
export const PROXY_HOST: Value = variable('rn_fa')

/** The value of `X-Forwarded-Host`: `PROXY_HOST` if there is one, and otherwise `HOST`. */
export const FORWARDED_HOST: Value = variable('rn_first_host', [
  comment('The host that the visitor has named. $rn_fa has it if a trusted proxy reports it.'),
  map(PROXY_HOST, 'rn_first_host', [entry('', HOST), entry('default', PROXY_HOST)]),
])
