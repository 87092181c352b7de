/** What the replay of recent requests predicts for a staged change: features/explain/replay.ts. */
import type { RuleDiff } from '../../changes/guards/guard.ts'
import { splitName } from '../../changes/plan/validation.ts'
import type { StagedWrite } from '../../changes/staging/staged.ts'
import type { Signal } from '../../model/rollouts/api-types.ts'
import {
  type Impact,
  impactText,
  REPLAYED_CHANGES_MAX,
  REPLAYED_KINDS,
  type Replay,
} from '../explain/feature.ts'

type Write = Pick<StagedWrite<unknown>, 'writes' | 'before'>

export async function forecastOf(replay: Replay, { writes, before }: Write): Promise<Impact[]> {
  const changes: RuleDiff[] = []
  for (const [name, after] of writes) {
    const [kind, id] = splitName(name)
    if (REPLAYED_KINDS.includes(kind)) changes.push({ kind, id, before: before(name), after })
    if (changes.length > REPLAYED_CHANGES_MAX) return []
  }
  return replay.run(changes, replay.sitesOf(changes))
}

/** Returns why the change must not reach any gateway, or null if it would refuse no requests that the author does not expect. */
export function unexpectedRefusals(
  impacts: readonly Impact[],
  expected: readonly Signal[],
  { writes }: Write,
): string | null {
  const refusals = impacts.filter(({ effect: { signal } }) => signal && !expected.includes(signal))
  const [largest] = refusals
  if (largest === undefined) return null
  // The author sees the reason, and may have no right to the traffic of a site that the change does not write.
  const text = writes.has(`site/${largest.site}`)
    ? impactText(largest)
    : `requests that succeeded in the last hour ${largest.effect.text}`
  const signals = new Set(refusals.map(({ effect }) => effect.signal))
  return `${text}. If that is intended, add --stage-expect ${[...signals].join()}`
}
