/** What sites/stages needs of config sync to drive its trial pushes. Config sync stores them itself. */

/** Whether a gateway runs a change. stuck: something is in its way, which may pass. */
export type Condition =
  | { readonly kind: 'running'; readonly ageMs: number }
  | {
      readonly kind: 'loading' | 'stuck' | 'failed'
      readonly why: string
      /** Its agent does not answer. */
      readonly isSilent?: boolean
    }

export interface Trial {
  readonly id: string
  readonly node: string
  readonly state: 'running' | 'promoted' | 'withdrawn'
  readonly reason: string | null
  /** Unix ms */
  readonly time: number
  readonly healthyForMs: number
  readonly probes: readonly string[]
  readonly author: string
  /** of the request that has withdrawn it */
  readonly withdrawnBy?: string
}

export interface Trials {
  /** The last one, until another push follows. */
  current(): Promise<Trial | null>
  conditionOf(node: string): Promise<Condition>
  /** Ends it, if it still runs. @param failure null: all gateways get it */
  finish(id: string, failure: string | null): Promise<void>
}
