const RESOLVED = Promise.resolve()

/** Calls `act` after the caller has returned. Node's `queueMicrotask` does the same with an AsyncResource for each call. */
export function inMicrotask(act: () => void): void {
  void RESOLVED.then(act)
}
