/** Measures how much of the heap the state needs. Small objects can fill it long before their snapshot reaches its limit. */
import { setTimeout as pause } from 'node:timers/promises'
import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { HEAP_SHARE } from '../../shared/protocol.ts'
import type { AgentLink } from '../agent-link.ts'
import { realNow } from '../real-clocks.ts'
import type { Runner } from '../runner.ts'

const EVERY_MS = 250
/** A measurement needs a full garbage collection. So it is made only once this share of the heap is in use, including garbage. */
const MEASURED_FROM = 0.5
/** The pause after a collection of garbage, as a multiple of its duration. */
const REST = 50
/** The pause is cut short if the heap may be full, and has grown by this share since the last measurement. */
const GROWTH = 0.03

/** Returns the share of the heap that is in use, including garbage. */
function usedShare(): number {
  const { used_heap_size, heap_size_limit } = getHeapStatistics()
  return used_heap_size / heap_size_limit
}

function collectGarbage(): void {
  setFlagsFromString('--expose-gc')
  runInNewContext('gc()')
}

export async function watchHeap(agent: AgentLink, runner: Runner): Promise<void> {
  const { findings } = agent
  let last = { end: 0, ms: 0 }
  const measure = (): void => {
    const start = realNow()
    collectGarbage()
    last = { end: realNow(), ms: realNow() - start }
    findings.heapShare = usedShare()
    agent.report()
  }
  for (;;) {
    await pause(EVERY_MS)
    const used = usedShare()
    findings.heapShare = Math.min(findings.heapShare, used)
    const { id, leader } = agent.view.node
    if (used < MEASURED_FROM || id !== leader) continue
    const { heapShare } = findings
    const mayBeFull =
      heapShare < HEAP_SHARE.FULL && used >= Math.max(HEAP_SHARE.FULL, heapShare + GROWTH)
    if (!mayBeFull && realNow() < last.end + REST * last.ms) continue
    await runner.task(() => agent.longOperation('garbage collection', measure)).catch(() => {})
  }
}

/** Whether a second instance with the same state would fit. */
export function hasRoomForCopy(): boolean {
  return usedShare() < HEAP_SHARE.WARNING
}
