/** Counts how often each rule was hit. The agent takes the counts out of the zone (../rules-counts.ts). */

export function countHit(kind: string, id: string): void {
  try {
    ;(ngx.shared.raft_hits as NgxSharedDict<number>).incr(`${kind} ${id}`, 1, 0)
  } catch {
    // The zone is full, which nginx has logged. The rule must take effect all the same.
  }
}
