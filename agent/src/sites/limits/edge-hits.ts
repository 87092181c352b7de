/**
 * Collects the hits of rules from the edges, for the lists of rules. A hit is a request on which a
 * rule has acted. Members exchange their hits all the time (counts.ts). Edges are asked only when
 * somebody lists rules, and each parent in the tree merges the responses of its children. A `Count`
 * is a pair of a rule's key and its hits.
 */
import { z } from 'zod'
import type { Gather } from '../../platform/gather/gather.ts'
import type { MergedEdges } from '../../platform/gather/topic.ts'
import type { Count } from '../../types/njs-types.ts'

/** For each kind of rule, only this many rules with the most hits are reported. */
const RULES_PER_KIND = 1_000
/**
 * A rule's key is `KIND ID`, such as `limit login`. A rule with a longer key than this is left out,
 * so that a response stays within its size limit.
 */
const KEY_CHARS_MAX = 300
const RESPONSE_CHARS_MAX = 400_000

const HITS_MAX = 2 ** 48
const hitList = z.array(z.tuple([z.string().max(KEY_CHARS_MAX), z.int().min(0).max(HITS_MAX)]))

/** Tells `Gather` how to query the edges, and how to merge their responses. */
const EDGE_HITS_TOPIC: MergedEdges<null, readonly Count[], readonly Count[]> = {
  name: 'rule-hits',
  timeoutMs: 2_000,
  // Callers who ask within this time share one result.
  reuseMs: 1_000,
  // The query has no parameters.
  question: () => null,
  parse: json => sumAndKeepBusiest(hitList.parse(json)),
  merge: hitLists => sumAndKeepBusiest(hitLists.flat()),
  // The merged response is passed on as one value, which stands for all the edges in `names`.
  unpack: (value, names) => [{ value, names }],
}

/**
 * Returns a function that gathers the hits of the edges that respond. Members are not asked,
 * because this agent already has their hits (counts.ts).
 * @param ownHits returns this host's hits by `KIND ID`
 */
export function registerEdgeHitsQuery(
  gather: Gather,
  ownHits: () => Iterable<Count>,
): () => Promise<ReadonlyMap<string, number>> {
  const query = gather.topic<null, readonly Count[]>({
    own: () => sumAndKeepBusiest(ownHits()),
    edges: EDGE_HITS_TOPIC,
  })
  return async () => {
    const { responses } = await query(null)
    return new Map(responses.flatMap(({ value }) => value ?? []))
  }
}

/** Adds up the hits of each rule, and keeps the busiest rules that fit into one response. */
function sumAndKeepBusiest(counts: Iterable<Count>): Count[] {
  const sums = new Map<string, number>()
  for (const [key, hits] of counts)
    if (key.length <= KEY_CHARS_MAX) sums.set(key, Math.min(HITS_MAX, (sums.get(key) ?? 0) + hits))

  const keptByKind = new Map<string, number>()
  let chars = 0
  return [...sums]
    .sort((a, b) => b[1] - a[1])
    .filter(([key]) => {
      const [kind = ''] = key.split(' ', 1)
      const count = keptByKind.get(kind) ?? 0
      if (count === RULES_PER_KIND || chars > RESPONSE_CHARS_MAX) return false
      keptByKind.set(kind, count + 1)
      // The JSON of an entry has up to 20 characters besides its key.
      chars += key.length + 20
      return true
    })
}
