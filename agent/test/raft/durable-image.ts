import { assert } from '../../src/lib/pure/assert.ts'
import { decodeConfiguration } from '../../src/raft/codec.ts'
import type { Configuration } from '../../src/raft/configuration.ts'
import type { Persist } from '../../src/raft/inputs-and-effects.ts'
import { entryBytes } from '../../src/raft/log.ts'
import type { RecoveredState } from '../../src/raft/state.ts'
import {
  type Entry,
  type HardState,
  type LogIndex,
  type LogPosition,
  type TermStart,
  ZERO_POSITION,
} from '../../src/raft/types.ts'

type Write = Pick<Persist, 'sync' | 'hardState' | 'truncateFrom' | 'entries'>

/** Contents of a node's disk: the hard state and the log. Each write changes them atomically. */
export class DurableImage {
  hardState: HardState
  /** the last compacted entry */
  base = ZERO_POSITION
  /** the entries after `base` */
  readonly entries: Entry[]

  constructor(hardState: HardState, entries: readonly Entry[]) {
    this.hardState = hardState
    this.entries = [...entries]
  }

  get last(): LogPosition {
    const { index, term } = this.entries.at(-1) ?? this.base
    return { index, term }
  }

  copy(): DurableImage {
    const copy = new DurableImage(this.hardState, this.entries)
    copy.base = this.base
    return copy
  }

  /** A persist without `sync` only waits for the writes before it. */
  write({ sync, hardState, truncateFrom, entries }: Write): void {
    if (!sync) return
    if (truncateFrom !== null) {
      assert(truncateFrom > this.hardState.commit, 'the log store keeps what is committed')
      this.entries.length = truncateFrom - 1 - this.base.index
    }
    for (const entry of entries) {
      assert(entry.index === this.last.index + 1, 'the log on disk has no gap')
      this.entries.push(entry)
    }
    this.hardState = hardState
  }

  holds({ index, term }: LogPosition): boolean {
    if (index === this.base.index) return this.base.term === term
    return this.entries[index - 1 - this.base.index]?.term === term
  }

  /** Removes all entries up to `base`, and keeps its term. */
  compact(base: LogPosition): void {
    assert(this.holds(base), 'the log on disk is compacted at one of its entries')
    this.entries.splice(0, base.index - this.base.index)
    this.base = base
  }

  /** Makes the log begin after `base`. The entries after it stay if the log holds `base` itself. */
  reset(base: LogPosition): void {
    if (!this.holds(base)) this.entries.length = 0
    else this.entries.splice(0, base.index - this.base.index)
    this.base = base
    if (this.hardState.commit < base.index)
      this.hardState = { ...this.hardState, commit: base.index }
  }

  /** At least one entry, then up to `bytesMax`. */
  slice(from: LogIndex, upTo: LogIndex, bytesMax = Number.POSITIVE_INFINITY): readonly Entry[] {
    let bytes = 0
    assert(from > this.base.index, 'compacted entries are not read')
    const entries = this.entries.slice(from - 1 - this.base.index, upTo - this.base.index)
    const end = entries.findIndex((entry, at) => {
      bytes += entryBytes(entry)
      return at > 0 && bytes > bytesMax
    })
    return end === -1 ? entries : entries.slice(0, end)
  }

  /** The input for the start of a core. */
  recovered(applied: LogPosition, configuration: Configuration): RecoveredState {
    const termStarts: TermStart[] = []
    for (const { index, term } of this.entries) {
      if (termStarts.at(-1)?.term !== term) termStarts.push({ first: index, term })
    }
    return {
      hardState: this.hardState,
      base: this.base,
      last: this.last,
      termStarts,
      applied,
      configuration,
    }
  }
}

/** The newest configuration among these entries, or null. */
export function lastConfiguration(entries: readonly Entry[]): Configuration | null {
  const entry = entries.findLast(({ kind }) => kind === 'configuration')
  return entry === undefined ? null : decodeConfiguration(entry.payload)
}
