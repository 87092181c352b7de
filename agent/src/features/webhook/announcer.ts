/** The leader's job: looks at the list of problems, posts the news, and stores what it has posted. */
import { setTimeout as pause } from 'node:timers/promises'
import type { Clock } from '../../os/clock.ts'
import type { JobLease } from '../../platform/cluster-job.ts'
import type { FleetProblem } from '../fleet/feature.ts'
import { newsMessage } from './message.ts'
import type { Poster } from './poster.ts'
import { POSTED, type Setting } from './stored.ts'
import { Tracker } from './tracker.ts'

interface Leader extends Poster {
  readonly agent: { readonly clock: Clock }
  readonly setting: Setting | null
}

const LOOK_MS_MAX = 5_000
const LOOKS_PER_DELAY = 3

/** Runs until the lease is lost or the setting changes. */
export async function announce(webhook: Leader, setting: Setting, lease: JobLease): Promise<void> {
  const { agent, sender } = webhook
  const { urlId, delayMs } = setting
  const isCurrent = (): boolean =>
    !lease.signal.aborted && webhook.setting?.urlId === urlId && webhook.setting.delayMs === delayMs
  const tracker = new Tracker(webhook.posted(urlId), delayMs, agent.clock.wallMs())
  let stored = tracker.posted
  while (isCurrent()) {
    const [fleet, voters] = await Promise.all([webhook.lookAtFleet(delayMs), webhook.askVoters()])
    if (!isCurrent()) return
    const now = agent.clock.wallMs()
    tracker.observe(fleet.problems.filter(isPostable), now)
    const outages = voters.flatMap(({ value }) => value?.outage ?? [])
    for (const outage of outages.filter(each => each.urlId === urlId)) tracker.adopt(outage, now)
    const news = sender.isPaused ? null : tracker.news(now)
    if (news && (await sender.send(newsMessage(fleet.cluster, news), delayMs)))
      tracker.markPosted(news, now)
    const { posted } = tracker
    // A failed write must not end the job, because a new tracker would post the same news again.
    if (posted !== stored && (await lease.write([POSTED.set('', posted)]).catch(() => null)))
      stored = posted
    await pause(Math.min(LOOK_MS_MAX, delayMs / LOOKS_PER_DELAY), null, { signal: lease.signal })
  }
}

/** Failed delivery is never posted, because a message that arrives would contradict it. */
function isPostable({ alert, subject }: FleetProblem): boolean {
  return alert !== 'RaftNginxWebhook' || subject !== 'delivery'
}
