/**
 * The labels of members and edges, such as `region=eu`. The site manager stores them as rules of the kind `gateway`, and only it
 * writes rules. A host that has no labels and gets none can come and go while the site manager is away.
 */

import type { Calls } from '../../../lib/children/calls.ts'
import type { SiteManagerOffers } from '../../../platform/offers.ts'
import { type RecordReader, Records } from '../../../platform/records.ts'
import { GATEWAY_KIND, type Labels } from '../../../types/rules/groups.ts'

/** The site manager's records (changes/store/). While an import has `parts`, some of its rules have no record of their own. */
const LABELS = new Records<{ readonly labels: Labels }>(`rules/${GATEWAY_KIND}/`)
const IMPORT = new Records<{ readonly parts: number }>('rules-import')

const NAMES_PER_QUERY = 100

/**
 * Returns the labels of those names that have some, from what this node has applied.
 * @throws SiteManagerAway only in the seconds after a large import
 */
export async function readLabels(
  {
    node,
    siteManager,
  }: { readonly node: RecordReader; readonly siteManager: Calls<SiteManagerOffers> },
  names: readonly string[],
): Promise<Map<string, Labels>> {
  if ((await IMPORT.get(node))?.json().parts) return siteManager.call('labelsOf', names)
  const found = new Map<string, Labels>()
  for (let at = 0; at < names.length; at += NAMES_PER_QUERY) {
    for (const [name, record] of await LABELS.getMany(node, names.slice(at, at + NAMES_PER_QUERY)))
      if (record !== null) found.set(name, record.json().labels)
  }
  return found
}
