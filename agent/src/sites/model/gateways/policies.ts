/** The intended differences between the commands that wait for gateways. An obstacle that a policy does not name fails the command. */
import type { Obstacle } from './progress.ts'

export interface Policy {
  /** The longest wait. A command's own option may replace it. */
  readonly timeoutMs: number
  /** These are awaited until the timeout. */
  readonly awaits: readonly Obstacle[]
  /** In place of `awaits` in a cluster with edges. Among so many gateways, some always have a lasting problem. */
  readonly awaitsWithEdges?: readonly Obstacle[]
  /** A gateway with one of these does not fail the command, but does not count as active either. */
  readonly tolerates: readonly Obstacle[]
  /** These say nothing about this change, so the gateway's next finding decides. */
  readonly ignores: readonly Obstacle[]
  /** These are failures that waiting or repeating does not fix: the exit status is 1 instead of 3. */
  readonly fatal: readonly Obstacle[]
  /** In a cluster with edges, a change that is active nowhere fails, even if every obstacle is tolerated. */
  readonly needsOne: boolean
}

/** Twice what the compiler's policy allows an urgent reload. */
export const RELOAD_MS = 30_000
export const IMPORT_MS = 120_000

/** An nginx that is stopped has no visitors, and starts with the newest files. */
const NOT_SERVING: readonly Obstacle[] = ['stopped', 'stores-only']

/** A cluster works while a minority is down, and so do its commands. The client's `--timeout` is the longest wait. */
const rules: Policy = {
  timeoutMs: 0,
  awaits: ['pending', 'held'],
  tolerates: ['unreachable', 'offline', 'silent', ...NOT_SERVING],
  ignores: [],
  fatal: [],
  needsOne: true,
}

/** A staged change may have left a problem that ends with the next build, so everything is awaited. */
const rollout: Policy = {
  ...rules,
  timeoutMs: 15_000,
  awaits: ['pending', 'held', 'blocked', 'manual', 'memory-full'],
  awaitsWithEdges: rules.awaits,
  tolerates: ['unreachable', 'offline', ...NOT_SERVING],
  ignores: ['silent'],
}

/** The site itself makes an nginx use rules, and the leader orders the reloads that are manual. */
const site: Policy = {
  timeoutMs: RELOAD_MS,
  awaits: ['pending'],
  tolerates: ['offline'],
  ignores: ['silent', 'stores-only', 'manual'],
  fatal: [],
  needsOne: true,
}

export const POLICIES = {
  rules,
  /** `rules check` says in its own words why an nginx does not serve. */
  ownGateway: { ...rules, needsOne: false },
  /** Kinds such as the trusted proxies, which exist only in nginx's files. Every member must confirm them. */
  rulesInFiles: { ...rules, tolerates: ['offline', 'silent', ...NOT_SERVING] },
  /** The reload after a change of labels or groups, by which gateways gain or lose sites. */
  regrouping: { ...rules, timeoutMs: RELOAD_MS, ignores: ['silent'] },
  site,
  /** The leader's own wait, before it responds to the write of a site. */
  siteWrite: { ...site, timeoutMs: 5_000 },
  promotion: rollout,
  /** After a staged write, whose command then waits in its own way, and reports. */
  stagedWrite: { ...rollout, awaits: rules.awaits, awaitsWithEdges: [] },
  /** A gateway that does not answer may still apply the withdrawn change. */
  withdrawal: {
    ...rollout,
    awaits: [...rollout.awaits, 'unreachable'],
    tolerates: NOT_SERVING,
    needsOne: false,
  },
  certificates: { ...rules, timeoutMs: RELOAD_MS, awaits: ['pending'], needsOne: false },
  /** `--within` is the longest wait. */
  configSync: {
    ...rules,
    awaits: ['pending', 'unreachable'],
    tolerates: ['offline'],
    fatal: ['refused', 'stopped'],
  },
} as const satisfies Record<string, Policy>

/** The same policy, with a timeout of at least these times. */
export function withTimeout(policy: Policy, ...atLeastMs: readonly number[]): Policy {
  return { ...policy, timeoutMs: Math.max(policy.timeoutMs, ...atLeastMs) }
}
