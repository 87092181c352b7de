/**
 * The interactive full-screen display of `top`. It reloads the data periodically, handles keys and
 * scrolling, and restores the terminal when it ends. top-text.ts produces the lines.
 *
 * The screen shows either an *overview*, with one row for each site, pool, backend, gateway or
 * group, or the *detail* of one of these, which is called the *subject*.
 */
import { setTimeout as pause } from 'node:timers/promises'
import type { Context } from '../../../cli/context.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { harmless } from '../../../lib/pure/harmless.ts'
import { type Breakdown, RANGES, type Range } from '../../model/traffic/api-types.ts'
import type { Subject } from '../view.ts'
import { type Line, truncateToWidth } from './table.ts'
import type { Page } from './top-text.ts'

/** What the user has chosen to see. */
export interface ScreenSelection {
  /** What the rows of the overview stand for, such as `site` or `pool`. */
  readonly by: Breakdown
  /** The subject of the detail, or null for the overview. */
  readonly subject: Subject | null
  readonly range: Range
}

/**
 * Lays the loaded data out for a terminal width. The resulting `Page` has a fixed `head`, a `body`
 * that scrolls, and the subject of each row in `subjects`. The function is called again after a
 * resize.
 */
export type Layout = (width: number) => Page
export type LoadLayout = (choice: ScreenSelection, signal: AbortSignal) => Promise<Layout>

/** The properties that stdin and stdout have only if they are a terminal. */
interface Terminal {
  readonly columns?: number
  readonly rows?: number
  setRawMode?(isRaw: boolean): void
  on?(event: 'resize', listener: () => void): void
  off?(event: 'resize', listener: () => void): void
}

/**
 * `ENTER_SCREEN` switches to the alternate screen, hides the cursor and turns wrapping off.
 * `LEAVE_SCREEN` undoes that.
 */
const ENTER_SCREEN = '\x1b[?1049h\x1b[?25l\x1b[?7l'
const LEAVE_SCREEN = '\x1b[?7h\x1b[?25h\x1b[?1049l'
const CTRL_C = '\x03'
const BACKSPACE = '\x7f'
/**
 * The ANSI code for each `tone`, or style, of a line: bold for titles, inverse for the selected
 * row, red for failures and yellow for warnings.
 */
const STYLES = { head: '1', chosen: '7', bad: '31', warn: '33' } as const
/**
 * The keys that select an overview: `s` shows a row for each site, and so on.
 */
const BREAKDOWN_BY_KEY: Readonly<Record<string, Breakdown>> = {
  s: 'site',
  p: 'pool',
  v: 'server',
  g: 'gateway',
  o: 'group',
}
/**
 * How many lines each key moves down; a negative number moves up. The arrow keys, Page Down and
 * Page Up send escape sequences, which are listed without the escape character.
 */
const MOVES: Readonly<Record<string, number>> = {
  j: 1,
  '[B': 1,
  OB: 1,
  k: -1,
  '[A': -1,
  OA: -1,
  ' ': 15,
  '[6~': 15,
  '[5~': -15,
}
const HELP = 'q quit  s sites  p pools  v backends  g gateways  o groups  r range'

/** Returns the terminal's width. Without a terminal it is infinite, so that nothing is cut. */
export function terminalWidth({ stdout }: Context): number {
  return stdout.isTTY ? (stdout as Terminal).columns || 80 : Number.POSITIVE_INFINITY
}

export class Screen {
  readonly #context: Context
  readonly #load: LoadLayout
  #choice: ScreenSelection
  #layout: Layout | null = null
  /** The error message of the last refresh, or empty if that refresh succeeded. */
  #failure = ''
  /**
   * An index into `Page.body`: the selected row of an overview, or the first visible line of a
   * detail.
   */
  #line = 0
  #subjects: Page['subjects'] = []
  /** Aborted when the choice changes, which ends the current pause or query. */
  #currentRefresh = new AbortController()
  readonly #quit = new AbortController()

  constructor(context: Context, choice: ScreenSelection, load: LoadLayout) {
    this.#context = context
    this.#choice = choice
    this.#load = load
  }

  /**
   * Runs until the user presses q or Ctrl-C.
   * @throws CommandError if the first query fails
   */
  async run(intervalMs: number): Promise<void> {
    const { stdin, stdout } = this.#context
    this.#layout = await this.#load(this.#choice, this.#quit.signal)
    this.#context.interrupt().addEventListener('abort', () => this.#end())

    const input = stdin as Terminal
    const output = stdout as Terminal
    const draw = (): void => this.#draw()
    const onData = (chunk: Buffer): void => this.#onKeys(chunk.toString())

    stdout.write(Buffer.from(ENTER_SCREEN))
    output.on?.('resize', draw)
    input.setRawMode?.(true)
    if (stdin.isTTY) stdin.on('data', onData)
    try {
      while (!this.#quit.signal.aborted) await this.#refresh(intervalMs)
    } finally {
      input.setRawMode?.(false)
      stdin.off('data', onData).pause()
      output.off?.('resize', draw)
      stdout.write(Buffer.from(LEAVE_SCREEN))
    }
  }

  async #refresh(intervalMs: number): Promise<void> {
    this.#draw()
    await pause(intervalMs, null, { signal: this.#currentRefresh.signal }).catch(() => {})
    if (this.#quit.signal.aborted) return
    this.#currentRefresh = new AbortController()
    const { signal } = this.#currentRefresh
    try {
      const layout = await this.#load(this.#choice, signal)
      if (!signal.aborted) {
        this.#layout = layout
        this.#failure = ''
      }
    } catch (error) {
      if (!signal.aborted) this.#failure = `not up to date: ${messageOf(error)}`
    }
  }

  #end(): void {
    this.#quit.abort()
    this.#currentRefresh.abort()
  }

  /** Splits terminal input into keys and escape sequences. Esc alone acts as Backspace. */
  #onKeys(text: string): void {
    const [typed = '', ...escaped] = text.split('\x1b')
    const keys = escaped.flatMap(part => part.match(/^[[O][\d;]*.|./gs) ?? [BACKSPACE])
    for (const key of [...typed, ...keys]) this.#onKey(key)
    this.#draw()
  }

  #onKey(key: string): void {
    const by = BREAKDOWN_BY_KEY[key]
    const subject = this.#subjects[this.#line]
    const nextRange = RANGES[RANGES.indexOf(this.#choice.range) + 1] ?? RANGES[0]
    if (key === 'q' || key === CTRL_C) this.#end()
    else if (by !== undefined) this.#choose({ by, subject: null })
    else if (key === 'r') this.#choose({ range: nextRange })
    else if (key === '\r' && subject !== undefined) this.#choose({ subject })
    else if (key === BACKSPACE) this.#choose({ subject: null })
    else this.#line += MOVES[key] ?? 0
  }

  #choose(change: Partial<ScreenSelection>): void {
    this.#choice = { ...this.#choice, ...change }
    this.#layout = null
    this.#line = 0
    this.#currentRefresh.abort()
  }

  #draw(): void {
    const { stdout } = this.#context
    const width = terminalWidth(this.#context)
    const height = (stdout as Terminal).rows || 24
    const page = this.#layout?.(width) ?? { head: [], body: [], subjects: [] }
    const failure: Line[] = this.#failure === '' ? [] : [{ text: this.#failure, tone: 'bad' }]
    const head = [...failure, ...page.head]
    const bodyHeight = Math.max(1, height - head.length - 1)
    const isOverview = page.subjects.length > 0
    this.#subjects = page.subjects

    // An overview scrolls to keep its selected row visible. A detail scrolls as a whole.
    this.#line = Math.max(0, Math.min(this.#line, page.body.length - (isOverview ? 1 : bodyHeight)))
    const first = isOverview ? Math.max(0, this.#line - bodyHeight + 1) : this.#line
    const body = Array.from({ length: bodyHeight }, (_, offset): Line => {
      const line = page.body[first + offset] ?? { text: '' }
      return isOverview && first + offset === this.#line ? { ...line, tone: 'chosen' } : line
    })

    const help = { text: `${HELP}  ${this.#choice.subject ? 'Esc back' : 'Enter detail'}` }
    const lines = [...head, ...body, help].slice(0, height).map(line => this.#paint(line, width))
    stdout.write(Buffer.from(`\x1b[H${lines.join('\r\n')}`))
  }

  /**
   * Returns the output that clears a screen line, and writes the text in its style. `harmless`
   * escapes the control characters in the text.
   */
  #paint({ text, tone }: Line, width: number): string {
    const { NO_COLOR } = this.#context.env
    const isPlain = !tone || (NO_COLOR && (tone === 'bad' || tone === 'warn'))
    const shown = truncateToWidth(harmless(text), width)
    return `\x1b[2K${isPlain ? shown : `\x1b[${STYLES[tone]}m${shown}\x1b[0m`}`
  }
}
