/** The latest `console` lines and errors of a state machine on this node, in the agent's memory. */

import { randomBytes } from 'node:crypto'
import { KEPT, LOG_CHARS_MAX, type LogLine } from '../../../types/machine-logs.ts'
import type { OutputLine } from '../../shared/protocol.ts'

export type KeptLine = Omit<LogLine, 'node' | 'log' | 'dropped'>
/** @param lost the number of lines right before it that have not reached the agent */
export type LineSink = (line: Omit<OutputLine, 'number'>, lost?: number) => void

export class MachineLog {
  /** The id tells this log's line numbers from those of an earlier log. */
  readonly id: string = randomBytes(4).toString('hex')
  /** The number of the last line. Lines that were dropped count too. */
  end = 0
  readonly #lines: Record<KeptLine['kind'], KeptLine[]> = { console: [], error: [] }
  readonly #chars = { console: 0, error: 0 }

  /** The oldest line comes first. */
  get consoleLines(): readonly KeptLine[] {
    return this.#lines.console
  }

  /** Returns the function that adds the lines of one version. */
  sinkFor(machine: string, version: number, isGuessed = false): LineSink {
    return ({ time, handler, kind, text: whole }, lost = 0) => {
      const text = whole.slice(0, LOG_CHARS_MAX)
      this.end += lost + 1
      this.#keep({
        time,
        machine,
        version,
        handler,
        kind,
        text,
        number: this.end,
        ...(isGuessed && { isGuessed }),
      })
    }
  }

  /** The lines after the one with this number, oldest first. */
  after(number: number): Omit<LogLine, 'node' | 'log'>[] {
    if (number >= this.end) return []
    const lines = [...this.#lines.console, ...this.#lines.error]
      .filter(line => line.number > number)
      .sort((a, b) => a.number - b.number)
    return lines.map((line, at) => ({
      ...line,
      dropped: line.number - (lines[at - 1]?.number ?? number) - 1,
    }))
  }

  #keep(line: KeptLine): void {
    const { kind } = line
    const lines = this.#lines[kind]
    lines.push(line)
    this.#chars[kind] += line.text.length
    while (lines.length > KEPT[kind].lines || this.#chars[kind] > KEPT[kind].chars)
      this.#chars[kind] -= lines.shift()?.text.length ?? 0
  }
}
