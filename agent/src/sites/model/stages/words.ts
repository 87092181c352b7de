/** How the history, the command line and the page put rollouts into words. */
import { namesText } from '../../../lib/pure/format.ts'
import type { Rollout, Signal, StagingDefault } from './api-types.ts'

/** Such as `withdrew rollout 3 (changed pool shop, by ann@gw1) from gw2: …`. */
export function withdrawalText(rollout: Rollout): string {
  const { id, summary, author, gateways, reason } = rollout
  const from = gateways.length > 0 ? ` from ${namesText(gateways)}` : ''
  return `withdrew rollout ${id} (${summary}, by ${author || 'an operator'})${from}: ${reason}`
}

/** Returns the option that accepts these differences. It explains `missing`, because that name suggests only 404. */
export function expectationText(signals: readonly Signal[]): string {
  const meaning = ` ("missing" stands for every 4xx status but the gateway's own refusals)`
  return `--stage-expect ${signals.join()}${signals.includes('missing') ? meaning : ''}`
}

export function defaultText({ staged, seconds }: StagingDefault): string {
  return staged
    ? `changes go out in stages of ${seconds} s, unless they have --no-staged; bans, undo, rollback and a config-sync push without --canary are not staged`
    : `changes take effect at once; with --staged, in stages of ${seconds} s`
}
