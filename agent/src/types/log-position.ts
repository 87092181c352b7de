/** Follows the logs of state machines, for `machine logs --follow` and the page. It imports only types, so that the page can use it. */
import type { LogLine, MachineLogs } from './machine-logs.ts'

/** The longest value of the parameter `after`, which must fit into a request line. */
const AFTER_CHARS_MAX = 4_000

/** How far each log has been read. */
export class LogPosition {
  /** The log that has grown last comes last. */
  readonly #ends = new Map<string, number>()

  /** In a large fleet, the quietest logs do not fit, and their lines come again. */
  get after(): string | undefined {
    const all = Array.from(this.#ends, ([log, number]) => `${log}:${number}`).join()
    if (all.length <= AFTER_CHARS_MAX) return all || undefined
    return all.slice(all.indexOf(',', all.length - AFTER_CHARS_MAX) + 1)
  }

  /** @returns the lines that are new */
  advance({ lines, ends }: MachineLogs): LogLine[] {
    const fresh = lines.filter(({ log, number }) => number > (this.#ends.get(log) ?? 0))
    for (const { log, number } of ends) {
      if (this.#ends.get(log) !== number) this.#ends.delete(log)
      this.#ends.set(log, number)
    }
    return fresh
  }
}
