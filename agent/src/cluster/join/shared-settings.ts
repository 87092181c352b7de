/**
 * Selects the settings that a new node copies from the voter through which it joins, such as
 * timeouts and limits. They are part of the response to `raft-nginx join`, which writes them into
 * the new node's `agent.json`. None of them is secret.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Config } from '../../platform/settings/config.ts'
import { isObject, type RawSettings } from '../../platform/settings/overrides.ts'
import { type SettingShape, settingShape } from '../../platform/settings/settings.ts'

/**
 * Returns the settings in the form of `agent.json`, without those that have their default value.
 */
export function sharedSettings(config: Config): RawSettings {
  const { allowedPages, structure, limits, sites, snapshot, tracing } = config
  const values = {
    machine: config.machine,
    election_timeout_ms: config.electionTimeoutMs,
    heartbeat_interval_ms: config.heartbeatIntervalMs,
    commit_timeout_ms: config.commitTimeoutMs,
    leader_wait_ms: config.leaderWaitMs,
    check_interval_sec: config.checkIntervalMs / 1000,
    skip_entries: config.skippedEntries,
    repair: config.repair,
    snapshot: {
      enabled: snapshot.enabled,
      snapshot_interval_sec: snapshot.intervalSec,
      snapshot_threshold: snapshot.threshold,
      retain_snapshots: snapshot.retain,
    },
    log: { trailing_logs: config.log.trailingLogs },
    transport: { timeout_sec: config.transport.timeoutSec },
    server: { allowed_origins: allowedPages.origins, allowed_hosts: allowedPages.hosts },
    sites: { http: sites.http, https: sites.https, roots: sites.roots },
    // The setting `edge` configures the copy of the keys in nginx's shared memory, and `structure` configures config
    // sync.
    edge: { prefixes: config.edge.prefixes },
    ...(tracing && {
      tracing: { endpoint: tracing.endpoint, per_second_max: tracing.perSecondMax },
    }),
    structure: {
      enabled: structure.enabled,
      prefix: structure.prefix,
      gateway_access: structure.gatewayAccess,
    },
    limits: {
      key_bytes_max: limits.keyBytesMax,
      value_bytes_max: limits.valueBytesMax,
      body_bytes_max: limits.bodyBytesMax,
    },
  }
  // The shape describes all settings, with their defaults.
  return withoutDefaults(values, settingShape())
}

/**
 * Removes the settings that have their default value. If they were written to the new node's file and a later release
 * changed a default, this node would keep the old value while the other nodes got the new one.
 */
function withoutDefaults(values: RawSettings, { properties = {} }: SettingShape): RawSettings {
  const entries = Object.entries(values).flatMap(([name, value]) => {
    const shape = properties[name] ?? {}
    if (!isObject(value)) return isDeepStrictEqual(value, shape.default) ? [] : [[name, value]]
    const section = withoutDefaults(value, shape)
    return Object.keys(section).length === 0 ? [] : [[name, section]]
  })
  return Object.fromEntries(entries)
}
