/** Decides how long to wait for a node, and tells the user what is awaited. */

import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { agentStatus } from './agent-server.ts'
import { isEmulated } from './builds.ts'
import type { NodePlace } from './layout.ts'

/** Time limit without progress, for a cluster with little data. */
const QUIET_MS = 30_000
/** The limit grows by `QUIET_MS` for every `QUIET_BYTES` in the largest data directory. */
const QUIET_BYTES = 200_000_000
/** An emulated program takes so many times as long. */
const EMULATION_FACTOR = 10
const TELL_MS = 5_000
const LOOK_MS = 1_000
const MB = 1_000_000

/**
 * A node that joins first fetches all data, which can take minutes. So the time limit begins again
 * whenever the node has more data on disk, or has applied more log entries. Neither happens while
 * a snapshot is built or verified, so the limit also grows with the cluster's data.
 */
export class Patience {
  readonly #quietMs: number
  readonly #lookMs: number
  #bytes = 0
  #applied = 0
  #progressAt = performance.now()
  #lookedAt = performance.now()
  #toldAt = performance.now()

  /** @param members the nodes whose data directories determine the time limit */
  constructor(members: readonly NodePlace[], { quietMs = QUIET_MS, lookMs = LOOK_MS } = {}) {
    const largest = Math.max(0, ...members.map(member => bytesIn(member.dataDirectory)))
    const factor = members.some(isEmulated) ? EMULATION_FACTOR : 1
    this.#quietMs = factor * quietMs * (1 + Math.floor(largest / QUIET_BYTES))
    this.#lookMs = lookMs
  }

  /** The error message for when `lasts` has returned false. */
  problem(what: string): string {
    return `gave up after ${this.#quietMs / 1000} s without progress, waiting for ${what}`
  }

  /**
   * Call it in a loop while waiting. Every 5 s it prints `what` to stderr.
   * @param node the awaited agent; null: no progress can be seen, as with nginx
   * @returns whether to go on waiting
   */
  async lasts(node: NodePlace | null, what: string): Promise<boolean> {
    const now = performance.now()
    if (now - this.#lookedAt < this.#lookMs) return true
    this.#lookedAt = now
    if (node !== null && (await this.#sees(node))) this.#progressAt = now
    if (now - this.#toldAt >= TELL_MS) {
      this.#toldAt = now
      const data = node === null ? '' : ` (${(this.#bytes / MB).toFixed(1)} MB of data so far)`
      console.error(`waiting for ${what}${data}`)
    }
    return now - this.#progressAt <= this.#quietMs
  }

  /** Compares with the highest values so far: a node that starts over again makes no progress. */
  async #sees(node: NodePlace): Promise<boolean> {
    const bytes = bytesIn(node.dataDirectory)
    const status = await agentStatus(node)
    // Such a node goes on applying the leader's checks.
    if (/^(in quarantine|not serving)/.test(status?.notReady ?? '')) return false
    const applied = status?.appliedIndex ?? 0
    const more = bytes > this.#bytes || applied > this.#applied
    this.#bytes = Math.max(bytes, this.#bytes)
    this.#applied = Math.max(applied, this.#applied)
    return more
  }
}

/** Files may disappear in the meantime. */
function bytesIn(directory: string): number {
  try {
    const names = readdirSync(directory, { recursive: true, encoding: 'utf8' })
    const sizeOf = (name: string) =>
      statSync(join(directory, name), { throwIfNoEntry: false })?.size ?? 0
    return names.reduce((sum, name) => sum + sizeOf(name), 0)
  } catch {
    return 0
  }
}
