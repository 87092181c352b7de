/**
 * The types that all steps of `raft-nginx explain` share. A `World` is their input: the rules and
 * state of one gateway. A `Trail` is their output: the steps that a request passes, as the command
 * prints them. `refused`, `redirected` and `served` make the `Outcome` with which a request ends.
 */

import type { SiteProblem } from '../../types/gateways/rules-status.ts'
import type { OwnServer } from '../compiler/operator/own-servers.ts'
import type { ExplainStep, Explanation, Outcome } from '../model/explain.ts'
import type { BackendStatus } from '../model/pools/api-types.ts'
import type { CommonFields } from '../model/rules/api-types.ts'
import type { Site } from '../model/sites/site.ts'

/**
 * The rules and state of one gateway. feature.ts builds a `World` for the real gateway, and
 * replay-effect.ts builds one for a change that is not stored yet.
 */
export interface World {
  /** The name of the node. */
  readonly gateway: string
  readonly ports: { readonly http: number; readonly https: number }
  /** The HTTP sites of this gateway by id, including those that are switched off. */
  readonly sites: ReadonlyMap<string, Site>
  /** The TCP and UDP sites of this gateway by id, including those that are switched off. */
  readonly streams?: ReadonlyMap<string, Site>
  /** The sites that are limited to groups which this gateway is not in. */
  readonly otherSites?: ReadonlyMap<string, Site>
  /** The groups that this gateway is in. */
  readonly groups?: readonly string[]
  /** The running rollout, and whether its change has reached this gateway. */
  readonly rollout?: { readonly id: number; readonly isHere: boolean } | null
  /** The faults that keep this gateway from serving a site, or a part of it. */
  readonly siteProblems: readonly SiteProblem[]
  /**
   * Maps each site that is rendered in the snippet form to the reason why the plain form is not
   * enough. In the plain form, the backends are in `upstream` blocks; in the snippet form, a script
   * chooses each backend. The field is missing if the gateway does not report these sites.
   */
  readonly snippetSites?: Readonly<Record<string, string>> | undefined
  /** The operator's own `server` blocks, or a text that says why they are unknown. */
  readonly ownServers: readonly OwnServer[] | string
  /**
   * A warning that nginx has not applied all stored rules yet, so the prediction may be wrong. Null
   * if nginx is up to date.
   */
  readonly lag: string | null
  /**
   * The kinds of rule that apply to every request, in order, such as `deny` and `limit`. These are
   * not the printed steps of a `Trail`.
   */
  readonly steps: readonly string[]
  /** Returns a rule that applies on this gateway, with a one-line summary, or null. */
  rule(kind: string, id: string): { readonly rule: CommonFields; readonly summary: string } | null
  /**
   * Returns the id of an `allow` or `deny` rule that covers the address. Count-only rules are
   * ignored.
   */
  listed?(kind: 'allow' | 'deny', address: string): string | undefined
  /**
   * Returns one entry ("row") of the rules in nginx's shared memory, as the njs script would read
   * it.
   */
  row(name: string): string | undefined
  /** Returns the milliseconds until the bucket of a rate limit has drained. */
  debtOf(key: string): number
  /** Returns the backends of a pool. */
  serversOf(pool: string): readonly BackendStatus[]
  /** Returns the valid certificate that visitors of this host name get, if there is one. */
  certificateFor(host: string): { name: string; issuer: string; notAfter: number } | undefined
  /** Describes the state of a site's certificate in one line. */
  certificateOf(id: string, site: Site): string
}

type Facts = Pick<Explanation, 'site' | 'path' | 'certificate' | 'pool' | 'servers'>

export class Trail {
  readonly steps: ExplainStep[] = []
  /** The site, path, certificate, pool and backends (`servers`) that have been chosen so far. */
  readonly facts: { -readonly [Field in keyof Facts]: Facts[Field] } = {
    site: null,
    path: null,
    certificate: null,
    pool: null,
    servers: [],
  }

  /**
   * Adds a step. `effect` says whether the step lets the request pass, may answer the request, or
   * answers the request.
   * @param stage the step's label, such as `site` or `access`
   */
  note(
    stage: string,
    text: string,
    { effect = 'passes', rule = null }: Partial<Pick<ExplainStep, 'effect' | 'rule'>> = {},
  ): void {
    this.steps.push({ stage, rule, effect, text })
  }

  /** Adds a step that might end the real request. */
  mayAnswer(stage: string, text: string): void {
    this.note(stage, text, { effect: 'may-answer' })
  }

  /** Adds the step that ends the request, and returns its outcome. */
  end(stage: string, outcome: Outcome, rule: ExplainStep['rule'] = null): Outcome {
    this.note(stage, outcome.text, { effect: 'answers', rule })
    return outcome
  }
}

export function refused(reason: Outcome['reason'], status: number | null, text: string): Outcome {
  return { kind: 'refused', status, location: null, reason, text }
}

export function redirected(status: number, location: string, text: string): Outcome {
  return { kind: 'redirect', status, location, reason: null, text }
}

export function served(kind: Outcome['kind'], text: string): Outcome {
  return { kind, status: null, location: null, reason: null, text }
}
