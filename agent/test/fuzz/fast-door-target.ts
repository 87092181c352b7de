import { ParserComparison, type Sent } from '../server/http/compare-parsers.ts'
import { HOSTILE_REQUESTS } from '../server/http/hostile-requests.ts'
import { FOURS } from '../server/http/pipelined-requests.ts'
import { HTTP_SEEDS } from './http-target.ts'
import type { Target } from './target.ts'

/**
 * Number of server pairs. The cases of a pair run one after the other, so that both servers have
 * the same state.
 */
const WIDTH = 24

/**
 * Sends the same bytes to a server with the fast path and to one with Node's parser only. Both must
 * answer alike.
 */
export async function fastDoorTarget(): Promise<Target> {
  const ends: (() => Promise<void>)[] = []
  const t = { teardown: (end: () => Promise<void>) => void ends.push(end) }
  const all = await Promise.all(Array.from({ length: WIDTH }, () => ParserComparison.open(t)))
  const free = [...all]
  return {
    name: 'fast-door',
    seeds: [...HTTP_SEEDS, ...HOSTILE_REQUESTS.map(({ bytes }) => bytes), ...FOURS].filter(
      isRepeatable,
    ),
    width: WIDTH,
    take: async bytes => {
      const pair = free.pop()
      if (pair === undefined) throw new Error('more cases at once than pairs of servers')
      try {
        await pair.compare(sentOf(bytes))
      } finally {
        free.push(pair)
      }
    },
    check: async () => {
      // Pairs in `free` handle no case at the moment.
      for (const pair of [...free]) await pair.checkCounts()
    },
    close: async () => {
      for (const end of ends.reverse()) await end()
    },
  }
}

/** Requests whose response changes by itself or takes a long time. */
const CHANGING = /session\/create|\/metrics|index=|\/watch/

function isRepeatable(bytes: Uint8Array): boolean {
  return bytes.length < 20_000 && !CHANGING.test(Buffer.from(bytes).toString('latin1'))
}

/**
 * Sends the bytes in one or two pieces; the bytes themselves decide where they are cut. The second
 * piece waits for the response to the first. Otherwise timing would decide whether a cut request
 * goes to Node's parser, and Node closes a connection with a malformed request before the response
 * to the one before it.
 */
function sentOf(bytes: Uint8Array): Sent {
  const sum = bytes.reduce((all, byte) => all + byte, 0)
  const next = sum % 3 === 0 ? 'wait' : 'at-once'
  if (sum % 2 === 0 || bytes.length < 2) return [{ bytes, next }]
  const cut = 1 + (sum % (bytes.length - 1))
  return [
    { bytes: bytes.subarray(0, cut), next: 'wait' },
    { bytes: bytes.subarray(cut), next: 'wait' },
  ]
}
