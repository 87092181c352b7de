/** The hits of rules on edges. They are gathered when somebody lists rules, so they cost nothing until then. */
import { z } from 'zod'
import type { Count } from '../../model/njs-types.ts'
import type { Clock } from '../../os/clock.ts'
import type { Gather, Tree } from '../../platform/gather/tree.ts'

/** Of each kind, the rules with the most hits. */
const RULES_PER_KIND = 1_000
/** Longer ids do not count, so that a response stays within its limit. */
const KEY_CHARS_MAX = 300
const ANSWER_CHARS_MAX = 400_000
const GATHER_MS = 2_000
/** Listings share a result for so long. */
const REUSE_MS = 1_000

const answer = z.array(
  z.tuple([
    z.string().max(KEY_CHARS_MAX),
    z
      .int()
      .min(0)
      .max(2 ** 48),
  ]),
)

export class EdgeHits {
  readonly #tree: Pick<Tree, 'hasEdges'>
  readonly #clock: Pick<Clock, 'after'>
  readonly #gather: Gather<null, readonly Count[]>
  #known: Promise<ReadonlyMap<string, number>> | null = null

  /** @param own this host's hits by `KIND ID` */
  constructor(tree: Tree, clock: Pick<Clock, 'after'>, own: () => Iterable<Count>) {
    this.#tree = tree
    this.#clock = clock
    this.#gather = tree.topic<null, readonly Count[]>({
      name: 'rule-hits',
      question: () => null,
      own: () => busiest(own()),
      parse: json => busiest(answer.parse(json)),
      merge: answers => busiest(answers.flat()),
    })
  }

  /** By `KIND ID`, of the edges that answer. */
  async all(): Promise<ReadonlyMap<string, number>> {
    if (!this.#tree.hasEdges()) return new Map()
    this.#known ??= this.#gather(null, GATHER_MS).then(({ value }) => {
      this.#clock.after(REUSE_MS, () => {
        this.#known = null
      })
      return new Map(value)
    })
    return this.#known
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
