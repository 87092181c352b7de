/** The hits of rules on edges. They are gathered when somebody lists rules, so they cost nothing until then. */
import { z } from 'zod'
import type { Count } from '../../model/njs-types.ts'
import type { Gather } from '../../platform/gather/gather.ts'
import type { MergedEdges } from '../../platform/gather/topic.ts'

/** Only this many rules of each kind are reported: those with the most hits. */
const RULES_PER_KIND = 1_000
/** Longer ids do not count, so that a response stays within its limit. */
const KEY_CHARS_MAX = 300
const ANSWER_CHARS_MAX = 400_000

const answer = z.array(
  z.tuple([
    z.string().max(KEY_CHARS_MAX),
    z
      .int()
      .min(0)
      .max(2 ** 48),
  ]),
)

const HITS: MergedEdges<null, readonly Count[], readonly Count[]> = {
  name: 'rule-hits',
  timeoutMs: 2_000,
  reuseMs: 1_000,
  question: () => null,
  parse: json => busiest(answer.parse(json)),
  merge: answers => busiest(answers.flat()),
  unpack: (value, names) => [{ value, names }],
}

/**
 * Returns a function that gathers the hits of the edges that respond. Members are not asked, since
 * they exchange hits along with their counts.
 * @param own returns this host's hits by `KIND ID`
 */
export function edgeHitsOf(
  gather: Gather,
  own: () => Iterable<Count>,
): () => Promise<ReadonlyMap<string, number>> {
  const query = gather.topic<null, readonly Count[]>({ own: () => busiest(own()), edges: HITS })
  return async () => {
    const { responses } = await query(null)
    return new Map(responses.flatMap(({ value }) => value ?? []))
  }
}

function busiest(counts: Iterable<Count>): Count[] {
  const sums = new Map<string, number>()
  for (const [key, hits] of counts)
    if (key.length <= KEY_CHARS_MAX) sums.set(key, Math.min(2 ** 48, (sums.get(key) ?? 0) + hits))
  const taken = new Map<string, number>()
  let chars = 0
  return [...sums]
    .sort((a, b) => b[1] - a[1])
    .filter(([key]) => {
      const [kind = ''] = key.split(' ', 1)
      const count = taken.get(kind) ?? 0
      if (count === RULES_PER_KIND || chars > ANSWER_CHARS_MAX) return false
      taken.set(kind, count + 1)
      chars += key.length + 20
      return true
    })
}
