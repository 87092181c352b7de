/**
 * Points in the program at which a crash must not lose or corrupt data. Tests end the agent there;
 * in production nothing happens. Each task passes its points in this order.
 */
export const FAULT_POINTS = [
  // a write to the log
  'persist:before',
  'persist:after',
  // a batch in the state machine; after: the Raft core does not know yet that it was applied
  'apply:before',
  'apply:after',
  'checkpoint:before',
  'checkpoint:after',
  // compaction; posted: the Raft core knows the new first entry, the log does not
  'compact:before',
  'compact:posted',
  'compact:after',
  'snapshot:begun',
  'snapshot:written',
  'snapshot:stored',
  'chunk:sent',
  'chunk:received',
  // the follower has received and verified the whole snapshot
  'transfer:whole',
  'install:before',
  'install:marked',
  'install:restored',
  'install:reset',
] as const

export type FaultPoint = (typeof FAULT_POINTS)[number]

/** Called at each fault point. */
export type FaultPointHook = (point: FaultPoint) => void

/** A crash that a test has asked for. */
export interface PlannedCrash {
  readonly point: FaultPoint
  /** how often the point must be reached, from 1 on */
  readonly at: number
}

/** Parses `<point>:kill@<n>`; null if the text is invalid. */
export function parsePlannedCrash(text: string): PlannedCrash | null {
  const [, name, times] = /^([a-z:]+):kill@([1-9][0-9]{0,8})$/.exec(text) ?? []
  const point = FAULT_POINTS.find(known => known === name)
  return point === undefined ? null : { point, at: Number(times) }
}

/** Returns a hook that calls `crash` when the point is reached for the `at`-th time. */
export function crashAt({ point, at }: PlannedCrash, crash: () => void): FaultPointHook {
  let reached = 0
  return here => {
    if (here !== point) return
    reached += 1
    if (reached === at) crash()
  }
}
