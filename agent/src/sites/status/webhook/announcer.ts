/**
 * Runs on the leader, and posts the fleet's problems to the webhook. Every few seconds this job reads the current
 * problems, lets tracker.ts decide which have begun or ended (the "news"), and posts the news. The job stores which
 * problems it has posted, so that the next leader does not post them again. webhook.ts starts the job.
 */
import { setTimeout as pause } from 'node:timers/promises'
import type { Clock } from '../../../lib/os/clock.ts'
import type { JobLease } from '../../../platform/cluster-job.ts'
import type { FleetProblem } from '../../../types/problems.ts'
import { newsMessage } from './message.ts'
import type { WebhookServices } from './poster.ts'
import { POSTED, type Setting } from './stored.ts'
import { Tracker } from './tracker.ts'

/** The parts of the class `Webhook` that this job uses. */
interface AnnouncingWebhook extends WebhookServices {
  readonly agent: { readonly clock: Clock }
  setting(): Promise<Setting | null>
}

/** The longest pause between two readings of the problems. */
const POLL_MS_MAX = 5_000
/**
 * The webhook's delay is the time that an urgent problem must last before it is posted. The
 * problems are read at least this many times within that delay.
 */
const POLLS_PER_DELAY = 3

/**
 * Runs until this member loses the job's lease, the lock that lets only one member run the job. It
 * also ends if the webhook's URL or delay changes. `urlId` is a random id that changes with the
 * URL.
 */
export async function announce(
  webhook: AnnouncingWebhook,
  setting: Setting,
  lease: JobLease,
): Promise<void> {
  const { agent, sender } = webhook
  const { urlId, delayMs } = setting
  const shouldContinue = async (): Promise<boolean> => {
    const current = await webhook.setting()
    return !lease.signal.aborted && current?.urlId === urlId && current.delayMs === delayMs
  }
  const tracker = new Tracker(await webhook.posted(urlId), delayMs, agent.clock.wallMs())
  let lastStored = tracker.posted

  while (await shouldContinue()) {
    const [fleet, voters] = await Promise.all([webhook.fetchFleet(delayMs), webhook.askVoters()])
    if (!(await shouldContinue())) return

    const now = agent.clock.wallMs()
    tracker.observe(fleet.problems.filter(isPostable), now)

    // While the cluster had no leader, a voter may have posted the message "no leader". The voter reports that period
    // as an `outage`. The tracker records it as a posted problem, so that this leader posts a message that the problem
    // has ended.
    const outages = voters.flatMap(({ value }) => value?.outage ?? [])
    for (const outage of outages.filter(other => other.urlId === urlId))
      tracker.adoptLeaderlessPeriod(outage, now)

    // The sender pauses for a while after a failed attempt to post.
    const news = sender.isPaused ? null : tracker.news(now)
    if (news && (await sender.send(newsMessage(fleet.cluster, news), delayMs)))
      tracker.markPosted(news, now)

    const { posted } = tracker
    // A failed write is tried again in the next round. The error must not end the job, because the
    // restarted job would read the old record, and would post the same news again.
    if (posted !== lastStored && (await lease.write([POSTED.set('', posted)]).catch(() => null)))
      lastStored = posted
    await pause(Math.min(POLL_MS_MAX, delayMs / POLLS_PER_DELAY), null, { signal: lease.signal })
  }
}

/**
 * One problem is never posted: "messages cannot be delivered to the webhook". Such a message could
 * only arrive once delivery works again, and would then be wrong.
 */
function isPostable({ alert, subject }: FleetProblem): boolean {
  return alert !== 'RaftNginxWebhook' || subject !== 'delivery'
}
