/** The history of a run: answers that clients received, and failures that were found. */

import { appendFileSync } from 'node:fs'
import type { Operation } from '../../../agent/test/raft/simulation/model.ts'
import { indexOf, type Reply } from './caller.ts'

/** Number of failure messages that are kept. All failures are counted. */
const TEXTS_MAX = 20
/** Number of lines that are collected before they are written to the history file. */
const LINES_MAX = 500
/** Number of remembered answers per node: more than arrive during one request. */
const HIGHEST_MAX = 2_000

/** A successful write whose answer contained the index of its log entry. */
export interface Acknowledged {
  readonly index: number
  readonly key: string
  readonly value: string
}

export class Ledger {
  readonly operations: Operation[] = []
  readonly acknowledged: Acknowledged[] = []
  /** each acknowledged write with a higher index than all before it, and the time of its response */
  readonly committed: { readonly index: number; readonly returned: number }[] = []
  readonly violations: string[] = []
  violationCount = 0
  readonly counts = { operations: 0, ok: 0, unknown: 0, refused: 0 }
  readonly statuses = new Map<number, number>()
  longestWithoutWriteMs = 0
  #lastWrite: number | null = null
  readonly #file: string
  readonly #shown = new Map<string, Shown>()
  #lines: string[] = []
  #clientsLeft = false

  /** @param file history file, with one line per answer */
  constructor(file: string) {
    this.#file = file
  }

  /**
   * Records a finished request.
   * @param what description of the request
   */
  answered(what: string, reply: Reply, writes: boolean): void {
    const { counts } = this
    counts.operations += 1
    this.statuses.set(reply.status, (this.statuses.get(reply.status) ?? 0) + 1)
    this.line({ what, ...brief(reply) })
    if (reply.conclusion === 'sure') counts.ok += 1
    else if (reply.conclusion === 'refused') counts.refused += 1
    else counts.unknown += 1
    if (reply.conclusion === 'sure' && writes) this.#noteWrite(reply.returned)
    const { 'x-raft-node': node } = reply.headers
    const index = indexOf(reply)
    if (reply.conclusion !== 'sure' || typeof node !== 'string' || index === null) return
    if (writes && index > (this.committed.at(-1)?.index ?? 0)) {
      this.committed.push({ index, returned: reply.returned })
    }
    // A GET route that writes stays on its node, but shows the leader's index.
    if (writes && what.startsWith('GET ')) return
    const shown = this.#shown.get(node) ?? new Shown()
    this.#shown.set(node, shown)
    const floor = shown.see(index, reply)
    if (index >= floor) return
    this.violation(
      `${node} answered with index ${floor}, and later with ${index} to ${what} through ${reply.url}`,
    )
  }

  /**
   * Clients only finish their open requests from now on, so pauses between writes no longer count.
   */
  clientsLeave(): void {
    this.#clientsLeft = true
  }

  violation(text: string): void {
    this.violationCount += 1
    if (this.violations.length < TEXTS_MAX) this.violations.push(text)
    this.line({ violation: text })
  }

  /** After a restart, a node may show an older state. */
  startedAnew(id: string): void {
    this.#shown.set(id, new Shown(performance.now()))
  }

  line(fields: Readonly<Record<string, unknown>>): void {
    this.#lines.push(JSON.stringify({ at: Math.round(performance.now() * 1000) / 1000, ...fields }))
    if (this.#lines.length >= LINES_MAX) this.flush()
  }

  flush(): void {
    if (this.#lines.length > 0) appendFileSync(this.#file, `${this.#lines.join('\n')}\n`)
    this.#lines = []
  }

  #noteWrite(at: number): void {
    if (this.#clientsLeft) return
    const last = this.#lastWrite ?? at
    this.longestWithoutWriteMs = Math.max(this.longestWithoutWriteMs, at - last)
    this.#lastWrite = Math.max(at, last)
  }
}

/**
 * Checks that the state shown by a running agent never goes back: a request must not see an older
 * index than a request that was answered before it started.
 */
class Shown {
  readonly #since: number
  /** highest indexes so far with the time of the response; both increase */
  readonly #highest: { readonly index: number; readonly returned: number }[] = []

  constructor(since = 0) {
    this.#since = since
  }

  /** @returns the lowest index that this answer may have */
  see(index: number, { called, returned }: Pick<Reply, 'called' | 'returned'>): number {
    if (called < this.#since) return 0
    const floor = this.#highest.findLast(each => each.returned <= called)?.index ?? 0
    if (index > (this.#highest.at(-1)?.index ?? 0)) this.#highest.push({ index, returned })
    if (this.#highest.length > HIGHEST_MAX) this.#highest.shift()
    return floor
  }
}

function brief({ status, conclusion, called, returned, url, body, headers }: Reply) {
  const { 'x-raft-index': index, 'x-raft-node': node } = headers
  return { status, conclusion, called, returned, url, index, node, body: body.slice(0, 200) }
}
