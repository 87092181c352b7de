/**
 * Lists all checks that run when a site is written, and turns them into "guards", which the leader
 * runs before it commits a change of rules. site-check.ts explains how checks work, and the
 * manual's topics/apply-undo-and-groups.md explains their severities.
 */
import type { Guard } from '../../changes/guards/guard.ts'
import type { Sites } from '../sites.ts'
import { ACCESS_CHECKS, ROOT_CHECK, SHARED_CACHE_CHECK } from './access.ts'
import { deadBackendsCheck, GRPC_CHECK, TRUST_CHECK } from './backend-probes.ts'
import { type Listeners, loopCheck, PROTOCOL_CHECK } from './backends.ts'
import { EFFECT_CHECK, VARIABLE_CHECK } from './effect.ts'
import { FILE_CHECKS, INDEX_CHECK, LINK_CHECK } from './files.ts'
import { HEADER_CHECKS } from './headers.ts'
import {
  ENDED_CANARY_CHECK,
  KEPT_POOL_CHECK,
  keptCertificateCheck,
  STILL_CLOSED_GUARD,
} from './leftovers.ts'
import { MACHINE_BODY_CHECK, storePortCheck } from './machines.ts'
import { PHP_CHECKS, phpRootCheck } from './php.ts'
import { ROUTING_CHECKS } from './routing.ts'
import { siteGuard, slowSiteGuard } from './site-check.ts'
import { STREAM_SWITCH_CHECK, UDP_SESSIONS_CHECK } from './streams.ts'
import { IDLE_TIMEOUT_CHECK, TCP_BACKENDS_CHECK } from './tcp-backends.ts'

/**
 * Returns one guard with all checks that need no I/O and no cluster. The leader runs this guard,
 * and so does the offline command `apply --check`.
 * @param listeners the gateways' ports; defaults to 80 and 443
 */
export function offlineSiteGuard(listeners: Listeners = { http: 80, https: 443 }): Guard {
  return siteGuard([
    ...ACCESS_CHECKS,
    IDLE_TIMEOUT_CHECK,
    loopCheck(listeners),
    PROTOCOL_CHECK,
    SHARED_CACHE_CHECK,
    ...FILE_CHECKS,
    ...HEADER_CHECKS,
    ...PHP_CHECKS,
    ROOT_CHECK,
    ...ROUTING_CHECKS,
    EFFECT_CHECK,
    MACHINE_BODY_CHECK,
    STREAM_SWITCH_CHECK,
    UDP_SESSIONS_CHECK,
    VARIABLE_CHECK,
  ])
}

/**
 * Returns the leader's guards: the offline checks, and the checks that read files or use the
 * network.
 */
export function siteGuards(sites: Sites): Guard[] {
  const slow = [
    KEPT_POOL_CHECK,
    ENDED_CANARY_CHECK,
    keptCertificateCheck(sites.certificates),
    INDEX_CHECK,
    LINK_CHECK,
    TRUST_CHECK,
    GRPC_CHECK,
    TCP_BACKENDS_CHECK,
    deadBackendsCheck(sites),
    phpRootCheck(sites.prober),
  ]
  return [
    offlineSiteGuard(sites.settings),
    siteGuard([storePortCheck(sites.storeUrls)]),
    STILL_CLOSED_GUARD,
    ...slow.map(slowSiteGuard),
  ]
}
