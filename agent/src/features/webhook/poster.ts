import type { GatewayResponse } from '../../platform/gather/topic.ts'
import type { Fleet } from '../fleet/feature.ts'
import type { VoterState } from './api-types.ts'
import type { Sender } from './sender.ts'
import type { Posted } from './stored.ts'

/** What a member offers to the two parts that post: the leader's job, and the watch for outages. */
export interface Poster {
  readonly sender: Sender
  posted(urlId: string): Posted
  lookAtFleet(delayMs: number): Promise<Fleet>
  askVoters(): Promise<readonly GatewayResponse<VoterState, never>[]>
}
