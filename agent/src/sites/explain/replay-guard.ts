/**
 * Tells the author of a change which recent requests it would affect, such as "PUT /cart, 4 % of
 * the last hour's requests (about 120), would get 405".
 *
 * A guard is a check that the leader runs before it stores a change (changes/guards). This guard
 * replays recent requests against the change (replay.ts). Taking away a host name or a
 * path that has visitors is a loss, unless the user has asked for the removal of the site. Any other
 * effect is reported as information.
 */
import {
  findingSubject,
  type Guard,
  type Observation,
  type RuleDiff,
} from '../changes/guards/guard.ts'
import { expectationText } from '../model/stages/words.ts'
import { TRAFFIC_AFFECTED, TRAFFIC_DROPPED } from '../model/traffic/reasons.ts'
import { SITE } from '../site/feature.ts'
import { REPLAYED_KINDS, type Replay } from './replay.ts'
import { type Impact, impactText } from './replay-text.ts'

export function replayGuard(replay: Replay): Guard {
  return {
    // These are the reason codes of this guard's findings, each with its severity.
    reasons: { [TRAFFIC_AFFECTED]: 'inform', [TRAFFIC_DROPPED]: 'warn' },
    losses: [TRAFFIC_DROPPED],
    // Bans are not replayed here, because a ban must never wait. A staged ban is replayed when its
    // rollout begins. `concerns` selects the changed rules that `check` gets.
    concerns: ({ kind }) => kind !== 'deny' && REPLAYED_KINDS.includes(kind),
    check(changes, context) {
      const mayLose = new Set(
        context.isRestoring ? [] : changes.filter(mayLoseVisitors).map(({ id }) => id),
      )
      const hasSites = changes.some(({ kind }) => kind === SITE.name)
      if (!hasSites && !context.wants(TRAFFIC_AFFECTED)) return []
      // The result reveals traffic, so only sites for which the author has rights are replayed.
      const sites = replay.sitesToReplay(changes).filter(id => context.owns(SITE.name, id))
      if (sites.length === 0) return []
      return replay
        .run(changes, sites)
        .then(impacts => impacts.map(impact => observationOf(impact, mayLose.has(impact.site))))
    },
  }
}

/** A site that is removed or switched off goes on purpose. A site of a file also goes if the file has broken off. */
function mayLoseVisitors({ kind, before, after }: RuleDiff): boolean {
  return kind === SITE.name && (after === null ? before?.applied !== undefined : !after.off)
}

/**
 * Turns an `Impact` into a finding of this guard (an `Observation`). An impact is a group of
 * requests on which the change has the same effect.
 */
function observationOf(impact: Impact, mayBeLoss: boolean): Observation {
  // `drops` is set if a host name or path is taken away. `signal` names a change in the traffic,
  // such as `errors`. To roll the change out in stages, the author would have to accept that signal
  // with `--stage-expect`.
  const { drops, signal } = impact.effect
  return {
    reason: drops ? TRAFFIC_DROPPED : TRAFFIC_AFFECTED,
    subjects: [findingSubject({ kind: SITE.name, id: impact.site })],
    message: impactText(impact),
    isLoss: mayBeLoss && drops !== undefined,
    ...(signal && { remedy: `in stages, that needs ${expectationText([signal])}` }),
  }
}
