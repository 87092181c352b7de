import { operatorsFileOf } from '../../lib/os/operators-file.ts'
import { HostUsers } from '../../platform/http/host-users.ts'
import { type Config, reservedPrefixOf } from '../../platform/settings/config.ts'
import type { ApiOptions } from '../../server/http/api.ts'

/** The settings that decide what a request may do. The handlers of both halves must get the same. */
export function accessOptionsOf(config: Config) {
  return {
    reservedPrefix: reservedPrefixOf(config),
    gatewayAccess: config.structure.gatewayAccess,
    hostUsers: new HostUsers(operatorsFileOf(config.file)),
    limits: config.limits,
    peerInsecure: config.peersOpen,
    allowedPages: config.allowedPages,
  } satisfies Partial<ApiOptions>
}
