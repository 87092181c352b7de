/** All that an explanation is made from, and the record that its parts write. */

import type { OwnServer } from '../../compiler/operator/own-servers.ts'
import type { ExplainStep, Explanation, Outcome } from '../../model/explain.ts'
import type { ServerStatus } from '../../model/pools/api-types.ts'
import type { CommonFields } from '../../model/rules/api-types.ts'
import type { SiteProblem } from '../../model/rules/compiled.ts'
import type { Site } from '../../model/sites/site.ts'

/** As one gateway has it. */
export interface World {
  readonly gateway: string
  readonly ports: { readonly http: number; readonly https: number }
  /** also those that are switched off */
  readonly sites: ReadonlyMap<string, Site>
  /** those of groups that this gateway is not in */
  readonly otherSites?: ReadonlyMap<string, Site>
  /** those that it is in */
  readonly groups?: readonly string[]
  /** the one that runs, and whether its change has reached this gateway */
  readonly rollout?: { readonly id: number; readonly isHere: boolean } | null
  readonly siteProblems: readonly SiteProblem[]
  /** By id: why a site uses the snippets. Missing: the forms of sites are unknown. */
  readonly snippetSites?: Readonly<Record<string, string>> | undefined
  /** A string says why they are not known. */
  readonly ownServers: readonly OwnServer[] | string
  /** Why nginx may act otherwise for now; null: it has all that is stored. */
  readonly lag: string | null
  /** the kinds that act on each request, in their order */
  readonly steps: readonly string[]
  rule(kind: string, id: string): { readonly rule: CommonFields; readonly summary: string } | null
  /** of nginx's memory */
  row(name: string): string | undefined
  /** of a bucket of a rate limit, in ms */
  debtOf(key: string): number
  serversOf(pool: string): readonly ServerStatus[]
  /** The valid certificate that visitors get. */
  certificateFor(host: string): { name: string; issuer: string; notAfter: number } | undefined
  /** One line on the state of a site's certificate. */
  certificateOf(id: string, site: Site): string
}

type Facts = Pick<Explanation, 'site' | 'path' | 'certificate' | 'pool' | 'servers'>

export class Trail {
  readonly steps: ExplainStep[] = []
  readonly facts: { -readonly [Field in keyof Facts]: Facts[Field] } = {
    site: null,
    path: null,
    certificate: null,
    pool: null,
    servers: [],
  }

  note(
    stage: string,
    text: string,
    { effect = 'passes', rule = null }: Partial<Pick<ExplainStep, 'effect' | 'rule'>> = {},
  ): void {
    this.steps.push({ stage, rule, effect, text })
  }

  /** Notes the step that ends the request. */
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
