/** Counts how often each rule was hit. The agent takes the counts out of the zone (counts.ts). */

/** @param id `KIND NAME OUTCOME`, such as `deny default applied` */
export function countHit(id: string): void {
  try {
    ;(ngx.shared.raft_hits as NgxSharedDict<number>).incr(id, 1, 0)
  } catch {
    // The zone is full, which nginx has logged. The rule must take effect all the same.
  }
}
