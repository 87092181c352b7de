import { ClusterClock } from '../pure/cluster-time.ts'

/** When `performance.now()` was 0, by the monotonic clock that all processes of a host share. A pause between the two readings gives too low a value. */
export const PROCESS_START_MS: number = Math.max(
  ...Array.from({ length: 3 }, () => Number(process.hrtime.bigint()) / 1e6 - performance.now()),
)

/** The cluster's time in this process. Code that has a `Clock` reads it as `clusterMs()`. */
export const clusterClock: ClusterClock = new ClusterClock(
  {
    now: () => performance.now(),
    wallMs: () => Date.now(),
  },
  PROCESS_START_MS,
)
