/** The waiting of writes, with a stand-in for the Raft core. */

import t from 'tap'
import type { RejectReason } from '../../../src/raft/inputs-and-effects.ts'
import type { WaitLimit } from '../../../src/store/api/node-api.ts'
import { ClientRequests } from '../../../src/store/node/requests.ts'
import { WAITING_LIMITS } from '../../../src/store/node/write-queue.ts'

const MIB = 2 ** 20
const LEADER_WAIT_MS = 3_000
const SMALL_WRITES_MAX = WAITING_LIMITS.bytes / WAITING_LIMITS.writeBytesMin

class Node {
  /** How the core treats writes. */
  core: 'accepts' | RejectReason = 'accepts'
  readonly connection = { destroyed: false }
  /** The numbers of the writes in the log. */
  readonly log: number[] = []
  readonly #outcomes: string[] = []
  readonly #numbers = new Map<Uint8Array, number>()
  #now = 0
  #applied = 0
  readonly #requests = new ClientRequests(
    { commitTimeoutMs: 3_600_000, leaderWaitMs: LEADER_WAIT_MS },
    {
      leader: () => null,
      isServing: () => true,
      isLeader: () => this.core === 'accepts' || this.core === 'overloaded',
      now: () => this.#now,
    },
  )

  write(count: number, bytes = 10, waitMs: WaitLimit['waitMs'] = null): void {
    const data = new Uint8Array(bytes)
    for (let left = count; left > 0; left--) {
      const payload = data.subarray()
      const at = this.#outcomes.push('waiting') - 1
      this.#numbers.set(payload, at)
      void this.#requests
        .propose(payload, { waitMs, connection: this.connection })
        .then(outcome => {
          this.#outcomes[at] = outcome.kind
        })
    }
    this.#offer()
  }

  /** A tick of the timer, so much later. */
  wait(ms: number): void {
    this.#now += ms
    this.#requests.expire(this.#now)
    if (this.#requests.retry()) this.#offer()
  }

  /** Applies batch after batch, until the log gets no more. */
  commit(): void {
    this.core = 'accepts'
    this.wait(0)
    while (this.#applied < this.log.length) {
      const entries = this.log.slice(this.#applied).map(() => ({
        position: { index: ++this.#applied, term: 1 },
      }))
      this.#requests.settleWrites(entries as never, entries as never)
      this.#offer()
    }
  }

  stop(): void {
    this.#requests.abandon()
  }

  async counts(): Promise<Record<string, number>> {
    await Promise.resolve()
    const counts: Record<string, number> = {}
    for (const kind of this.#outcomes) counts[kind] = (counts[kind] ?? 0) + 1
    return counts
  }

  #offer(): void {
    for (const input of this.#requests.collect()) {
      if (input.kind !== 'propose') continue
      const ids = input.proposals.map(({ id }) => id)
      if (this.core !== 'accepts') {
        this.#requests.rejected({ kind: 'reject', ids, reason: this.core })
        continue
      }
      const first = { index: this.log.length + 1, term: 1 } as never
      this.log.push(...input.proposals.map(({ payload }) => this.#numbers.get(payload) as number))
      this.#requests.accepted({ kind: 'accepted', first, ids }, this.#now)
    }
  }
}

type Step = (node: Node) => void
const write =
  (...given: Parameters<Node['write']>): Step =>
  node =>
    node.write(...given)
const wait =
  (ms: number): Step =>
  node =>
    node.wait(ms)
const core =
  (state: Node['core']): Step =>
  node => {
    node.core = state
  }
const commit: Step = node => node.commit()
const stop: Step = node => node.stop()
const disconnect: Step = node => {
  node.connection.destroyed = true
}

const CASES: [string, Step[], Record<string, number>][] = [
  ['a burst', [write(2_000), commit], { applied: 2_000 }],
  ['just in time', [write(2_000), wait(WAITING_LIMITS.ms - 1), commit], { applied: 2_000 }],
  [
    'too late',
    [write(2_000), wait(WAITING_LIMITS.ms), commit],
    { applied: 512, overloaded: 1_488 },
  ],
  [
    'each write has its own time',
    [write(600), wait(1), write(5), wait(WAITING_LIMITS.ms - 1), commit],
    { applied: 517, overloaded: 88 },
  ],
  ['an impatient client', [write(600, 10, 0), wait(1), commit], { applied: 512, overloaded: 88 }],
  [
    'a client that leaves',
    [write(600), disconnect, wait(1), commit],
    { applied: 512, overloaded: 88 },
  ],
  [
    'too many small writes, and room again afterwards',
    [write(SMALL_WRITES_MAX + 7), commit, write(SMALL_WRITES_MAX), commit],
    { applied: 2 * SMALL_WRITES_MAX, overloaded: 7 },
  ],
  ['too many large writes', [write(40, MIB), commit], { applied: 32, overloaded: 8 }],
  ['one write above the limit', [write(1, 33 * MIB), commit], { applied: 1 }],
  [
    'refused writes give their bytes back',
    [core('overloaded'), write(32, MIB), wait(WAITING_LIMITS.ms), write(32, MIB), commit],
    { overloaded: 32, applied: 32 },
  ],
  [
    "the core's limit of bytes",
    [core('overloaded'), write(20, MIB), wait(50), commit],
    { applied: 20 },
  ],
  [
    'an election',
    [core('no-leader'), write(1_000), wait(LEADER_WAIT_MS - 1), write(1_000), commit],
    { applied: 2_000 },
  ],
  ['no leader', [core('no-leader'), write(2_000), wait(LEADER_WAIT_MS)], { 'no-leader': 2_000 }],
  [
    'another leader',
    [write(2_000), core('not-leader'), wait(1)],
    { waiting: 512, 'not-leader': 1_488 },
  ],
  ['a node that stops', [write(2_000), stop], { unknown: 512, 'no-leader': 1_488 }],
]

for (const [name, steps, expected] of CASES) {
  t.test(name, async t => {
    const node = new Node()
    for (const step of steps) step(node)
    t.strictSame(await node.counts(), expected)
    t.ok(
      node.log.every((number, at) => number > (node.log[at - 1] ?? -1)),
      'the log has each write once, in the order of arrival',
    )
  })
}
