import { operatorsFileOf } from '../../shared/os/operators-file.ts'
import { type Config, reservedPrefixOf } from '../config/config.ts'
import type { ApiOptions } from '../http/api.ts'
import { HostUsers } from '../http/host-users.ts'

/** The settings that decide what a request may do. The handlers of both halves must get the same. */
export function accessOptionsOf(config: Config) {
  return {
    startsSecure: config.secure,
    reservedPrefix: reservedPrefixOf(config),
    gatewayAccess: config.structure.gatewayAccess,
    hostUsers: new HostUsers(operatorsFileOf(config.file)),
    limits: config.limits,
    peerInsecure: config.peersOpen,
    allowedPages: config.allowedPages,
  } satisfies Partial<ApiOptions>
}
