/**
 * The services that the webhook's jobs (announcer.ts and outage-watch.ts) need in
 * order to post the fleet's problems. The class `Webhook` implements this interface.
 */
import type { GatewayResponse } from '../../../platform/gather/topic.ts'
import type { Fleet } from '../feature.ts'
import type { VoterState } from './api-types.ts'
import type { Sender } from './sender.ts'
import type { PostingRecord } from './stored.ts'

export interface WebhookServices {
  /** Sends messages to the webhook's URL, and pauses after a failure. */
  readonly sender: Sender
  /**
   * Returns the stored record of what has been posted to a URL. The URL is secret, so a random id
   * stands for it.
   */
  posted(urlId: string): Promise<PostingRecord>
  /**
   * Asks the members for their state and problems. The edges are asked at most once in `delayMs`.
   */
  fetchFleet(delayMs: number): Promise<Fleet>
  /**
   * Asks every voter, including this one, whether that voter can post, and whether it has posted
   * the message "no leader".
   */
  askVoters(): Promise<readonly GatewayResponse<VoterState, never>[]>
}
