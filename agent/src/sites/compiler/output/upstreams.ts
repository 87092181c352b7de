/** The lines that the `upstream` blocks of sites and of the pool snippets have in common. */
import { type Directive, directive, entry, map, type Statements } from './directives.ts'
import { type Value, variable, verbatim } from './values.ts'

/** Nothing tells an idle connection from a busy one, so `pool drain --wait` needs the idle ones to close soon. */
export const KEEPALIVE: Statements = [
  directive('keepalive', 64),
  directive('keepalive_requests', 100_000),
  directive('keepalive_timeout', '4s'),
]
/** From 1.29.7, nginx keeps connections by default. Earlier versions refuse `keepalive 0`. */
export const NO_KEEPALIVE: Statements = [directive('keepalive_requests', 1)]
/** As `AVOID_MS` in njs/src/pools/balancer.ts. */
export const AVOID_AFTER_FAILURE = ['max_fails=1', 'fail_timeout=5s']

const RAW_PATH = variable('rn_raw_path', [
  map('$request_uri', 'rn_raw_path', [entry('~^([^?]*)', '$1')]),
])

/** As hash-key.inner.ts in njs/src/pools/handlers. */
export function hashKey(name: string): Value {
  return name === 'request_uri' ? RAW_PATH : variable(name)
}

export function serverLine(server: string, ...parameters: readonly string[]): Directive {
  return directive('server', ...[upstreamAddress(server), ...parameters].map(verbatim))
}

/** For a `server` line. nginx refuses an IPv6 address in which `::` stands for the last group alone. */
export function upstreamAddress(address: string): string {
  return address.replace(/(?<=^\[(?:\w+:){7}):\]/, '0]')
}
