/** The only differences from a release that interface.process.ts accepts. Each needs a reason why no program breaks. */

/** A health check may now also be `udp`. The new pattern takes all that the old one took. */
const UDP_CHECK = /\.check(?:\.path)?: pattern \^\(\?:tcp\|(\S+) is now \^\(\?:tcp\|udp\|\1$/

/** The default now depends on nginx's connections, and is never lower. */
const WRITES_IN_FLIGHT = /^raft-nginx nginx render --writes-in-flight: default 256 is now missing$/

/** By version: patterns for the lines of the comparers. */
export const ACCEPTED: Readonly<Record<string, readonly RegExp[]>> = {
  '1.0.0': [
    WRITES_IN_FLIGHT,
    // 1.1.0 has changed these defaults.
    /^raft-nginx --timeout: default 5 is now 10$/,
    /^raft-nginx nginx render --forward-timeout: default 15000 is now 20000$/,
    /^settings\.election_timeout_ms: default 1000 is now 600$/,
    // The help of 1.0.0 has several flags in this entry; the default is that of --edge-reads.
    /^scripts\/install --write-mode: default auto /,
    // The new pattern also takes a sign and longer fractions, as Go does.
    /^PUT \/v1\/session\/create body\.(?:TTL|LockDelay): pattern \S+ is now \^\[\+-\]\?/,
  ],
  '1.1.0': [
    // Only the document had this field, no response.
    /^POST \/v1\/structure\/rollback 200\.replaced: vanished$/,
    // These snippets only defined the variables. rules-http.conf does that now, for all servers, and the pin still demands each definition.
    /^snippets\/raft-nginx\/edge-http\.conf: \$raft_pool_addr, \$raft_pool_fallback, \$raft_pool_name, \$raft_rule, \$raft_without_rules vanished;/,
    /^snippets\/raft-nginx\/pool-choice\.conf: \$raft_pool_pass vanished;/,
    /^snippets\/raft-nginx\/rules(?:-base)?\.conf: \$raft_allowed, \$raft_cache_generation, \$raft_cache_tags vanished;/,
    UDP_CHECK,
    WRITES_IN_FLIGHT,
  ],
  '1.2.0': [UDP_CHECK, WRITES_IN_FLIGHT],
  '1.3.0': [
    WRITES_IN_FLIGHT,
    UDP_CHECK,
    // New sites buffer the responses of PHP and uwsgi, as nginx does. A stored site keeps the default with which it was created.
    /^raft-nginx site set --buffer-responses: default off is now missing$/,
  ],
  '1.4.0': [WRITES_IN_FLIGHT],
  '1.5.0': [WRITES_IN_FLIGHT],
  '1.6.0': [
    // The pin cannot look into `NoInfer<…>`, which now wraps the type arguments instead. `routes` gets the same object.
    /^raft-nginx\/machine defineMachine\(arguments\)\.1\.routes\(arguments\)\.1: computed type vanished; now object$/,
  ],
}

/** What `promtool check metrics` says of released names. These are gauges of prom-client. */
export const METRIC_COMPLAINTS: readonly string[] = ['handles', 'requests', 'resources'].map(
  name => `nodejs_active_${name}_total non-counter metrics should not have "_total" suffix`,
)
