/**
 * Divides connections fairly among visitors. The agent has a limit, and nginx has its own. When nginx reaches one, it refuses the
 * next visitor, even if a single other visitor holds all connections. So nginx lists its limits in `LIMITS_HEADER`, each as
 * `LIMIT:KEY`, and the agent enforces them first, by the rule of ../../admission/shares.ts.
 */
import type { ServerResponse } from 'node:http'
import { CONNECTIONS_RESERVE, LIMITS_HEADER } from '../../../../types/visitors.ts'
import { VISITOR_LIMITS } from '../../../shared/visitor-limits.ts'
import { type Holder, holdWhileOpen, type Share, Shares } from '../../admission/shares.ts'
import { wantsEvents } from '../../requests/streams/event-source.ts'

const OF_AGENT = `${VISITOR_LIMITS.connections}:agent`
const COUNTER = /^\d{1,5}:.{1,300}$/
const COUNTERS_IN_HEADER_MAX = 3
/** Each reload of nginx brings new counters. The unused ones are dropped after so many new headers. */
const HEADERS_MAX = 1024

export class Connections {
  readonly #byCounter = new Map<string, Shares>()
  readonly #byHeader = new Map<string, readonly Shares[]>()

  /** Counts a request until its response has ended. @returns null if it must be refused */
  take(holder: Holder, outgoing: ServerResponse): Pick<Share, 'onLoss'> | null {
    const { accept = '', [LIMITS_HEADER]: limits = '' } = outgoing.req.headers
    // A caller's event streams count as a separate caller. Otherwise the watchers behind one address could lock out its commands.
    const counted = wantsEvents(accept) ? { ...holder, caller: `events ${holder.caller}` } : holder
    return holdWhileOpen(outgoing, this.#sharesOf(String(limits)), counted)
  }

  #sharesOf(header: string): readonly Shares[] {
    const known = this.#byHeader.get(header)
    if (known !== undefined) return known
    if (this.#byHeader.size >= HEADERS_MAX) this.#dropUnused()
    const ofNginx = header.split(' ', COUNTERS_IN_HEADER_MAX).filter(text => COUNTER.test(text))
    const all = [...ofNginx, OF_AGENT].map(counter => {
      const total = Number.parseInt(counter, 10)
      const reserve = Math.floor(total * CONNECTIONS_RESERVE)
      const shares = this.#byCounter.get(counter) ?? new Shares(total - reserve, reserve)
      this.#byCounter.set(counter, shares)
      return shares
    })
    this.#byHeader.set(header, all)
    return all
  }

  #dropUnused(): void {
    this.#byHeader.clear()
    for (const [counter, { isUnused }] of this.#byCounter)
      if (isUnused) this.#byCounter.delete(counter)
  }
}
