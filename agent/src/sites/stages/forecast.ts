/**
 * Predicts what a staged change would do to visitors, before any gateway gets it. The prediction
 * replays recent requests against the new rules (sites/explain/replay.ts), and yields "impacts":
 * groups of requests whose outcome would change. driver.ts withdraws the change at once if it would
 * refuse requests and `--stage-expect` does not allow that.
 */
import type { RuleDiff } from '../changes/guards/guard.ts'
import { splitName } from '../changes/plan/validation.ts'
import type { StagedWrite } from '../changes/staging/staged.ts'
import {
  type Impact,
  impactText,
  REPLAYED_CHANGES_MAX,
  REPLAYED_KINDS,
  type Replay,
  redactedImpactText,
} from '../explain/feature.ts'
import type { Site } from '../model/sites/site.ts'
import type { Signal } from '../model/stages/api-types.ts'
import { expectationText } from '../model/stages/words.ts'
import { POOL, type Pool } from '../pools/feature.ts'
import { poolsWithoutTls, SITE, tcpBackendFault } from '../site/feature.ts'

/**
 * `writes` has the new rules by `kind/id`, with null for a deletion. `before` returns a stored
 * rule.
 */
type Write = Pick<StagedWrite<unknown>, 'writes' | 'before'>

/**
 * Returns the impacts of the change, the largest first. A very large change is not replayed, and
 * gives an empty list.
 */
export async function forecastImpacts(
  replay: Replay,
  { writes, before }: Write,
): Promise<Impact[]> {
  const changes: RuleDiff[] = []
  for (const [name, after] of writes) {
    const [kind, id] = splitName(name)
    if (REPLAYED_KINDS.includes(kind)) changes.push({ kind, id, before: before(name), after })
    if (changes.length > REPLAYED_CHANGES_MAX) return []
  }

  // A changed site may begin to connect to its backends by TLS. The replay cannot know whether the
  // backends speak TLS, so `poolsWithoutTls` tests them, and returns the pools whose backends do
  // not.
  const poolOf = (id: string): Pool | null => {
    const name = `${POOL.name}/${id}`
    return (writes.has(name) ? writes.get(name) : before(name)) as Pool | null
  }
  // These are the stored sites whose requests the change may affect.
  const sites = replay.sitesToReplay(changes)
  const tlsChecks = changes
    .filter(
      ({ kind, id, before, after }) => kind === SITE.name && before && after && sites.includes(id),
    )
    .map(change => poolsWithoutTls(change.id, change as Record<'before' | 'after', Site>, poolOf))

  const [withoutTls, backendFaults] = await Promise.all([
    Promise.all(tlsChecks),
    tcpBackendFaults(
      changes.filter(({ kind, id }) => kind === SITE.name && sites.includes(id)),
      before,
      poolOf,
    ),
  ])
  return replay.run(changes, sites, withoutTls.flat(), backendFaults)
}

/** Returns, for each changed TCP site whose backends would fail its sessions, the reason. */
async function tcpBackendFaults(
  changes: readonly RuleDiff[],
  stored: Write['before'],
  poolOf: (id: string) => Pool | null,
): Promise<Map<string, string>> {
  const faults = changes.map(async ({ id, before, after }) => {
    const old = before as Site | null
    const site = after as Site | null
    const fault = await tcpBackendFault(
      { site: old, pool: stored(`${POOL.name}/${old?.pool}`) as Pool | null },
      { site, pool: poolOf(site?.pool ?? '') },
    )
    return fault ? [[id, fault.message] as const] : []
  })
  return new Map((await Promise.all(faults)).flat())
}

/**
 * Returns the reason to withdraw the change before its first stage: the change would refuse recent
 * requests, and `--stage-expect` does not allow that. Returns null if there is no such reason.
 */
export function unexpectedRefusals(
  impacts: readonly Impact[],
  expected: readonly Signal[],
  { writes }: Write,
): string | null {
  // An impact's `effect` is what would happen to its requests. The effect's `signal` is the word,
  // such as `refusals`, that `--stage-expect` must have. An effect without a signal is always
  // allowed.
  const refusals = impacts.filter(({ effect: { signal } }) => signal && !expected.includes(signal))
  const [largest] = refusals
  if (largest === undefined) return null

  // The change's author will read this text, and may have no right to see the traffic of other
  // sites. So the text has details only if the change itself writes the affected site.
  const text = writes.has(`site/${largest.site}`)
    ? impactText(largest)
    : redactedImpactText(largest)
  const signals = new Set(refusals.flatMap(({ effect }) => effect.signal ?? []))
  return `${text}. If that is intended, add ${expectationText([...signals])}`
}
