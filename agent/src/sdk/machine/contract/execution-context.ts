/** Hono's `c.executionCtx`, which code for Cloudflare Workers expects. */
export interface ExecutionContext {
  waitUntil(work: unknown): void
  passThroughOnException(): void
}

/** @param keep gets work that may outlast the response, and must report its error */
export function executionContext(keep: (work: Promise<unknown>) => void): ExecutionContext {
  return {
    waitUntil: work => keep(Promise.resolve(work)),
    // No origin server is behind a state machine, so an error still gives 500.
    passThroughOnException() {},
  }
}
