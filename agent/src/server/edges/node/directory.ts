/** What links and feed read from the applied state: the roster, and the labels of gateways. */

import { Records } from '../../../platform/records.ts'
import type { ConfiguredEngine } from '../../../store/engines/registry.ts'
import { GATEWAY_KIND, type Labels } from '../../../types/rules/groups.ts'
import type { FeedDirectory } from '../feed/feed-api.ts'
import type { Directory } from '../links/link-api.ts'
import type { Roster } from '../roster/roster.ts'

/** Where `changes/store/storage.ts` has them. */
const LABELS = new Records<{ readonly labels?: Labels }>(`rules/${GATEWAY_KIND}/`)

/** @param voters those that this host believes */
export function directoryOf(
  roster: Roster,
  engine: ConfiguredEngine,
  voters: Directory['voters'] = () => roster.voters(),
): Directory & FeedDirectory {
  return {
    voters,
    edge: name => roster.get(name),
    edgeNames: () => [...roster.all().keys()],
    feeders: () => [...roster.all().values()].filter(({ address }) => address !== null),
    labels: name =>
      (engine.kind === 'keys' && LABELS.getNow(engine.stateMachine, name)?.json().labels) || {},
    onChange: listener => roster.onChange(() => listener()),
  }
}
