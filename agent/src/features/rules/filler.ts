/**
 * Keeps the compiled rules in the memory of this host's nginx. njs/src/rules/rules-fill.ts receives the batches.
 *
 * Each batch leaves a new watermark in nginx and names the one before it. If nginx has another one, because nginx or the
 * agent was restarted or a response was lost, all rows are written again and the others deleted. The memory is never
 * cleared: the old rules hold until the new ones are there. Nothing is sent while nothing changes.
 */
import { randomUUID } from 'node:crypto'
import type { Logger } from '../../lib/logger.ts'
import type { Work } from '../../lib/work.ts'
import type { Clock } from '../../os/clock.ts'
import { finishInTurns } from '../../os/turns.ts'
import { MemoryFiller, type Send, splitUpdates } from '../../platform/nginx-memory.ts'
import type { RowUpdate, RulesRequest, RulesResponse } from '../../platform/njs-types.ts'
import type { RulesInNginx } from '../../platform/rules/api-types.ts'

export interface RuleFillerOptions {
  readonly socket: string
  /** Names of the kinds of rules. Rows are sent in this order. */
  readonly kinds: readonly string[]
  readonly clock: Clock
  readonly logger: Logger
}

/** How far the rows can be trusted. `stored`: from this node's disk, so nginx may have newer ones. */
export type Knowledge = 'none' | 'stored' | 'current'

type Post = (request: RulesRequest) => Promise<RulesResponse>

/** Lists the kinds that have a head row. Without this row nginx knows nothing. */
const KINDS_ROW = '#'
/** compiled/ways.ts describes it. */
const VERSIONS_ROW = '#versions'
const TIMEOUT_MS = 5_000
/** Time until rows that did not fit are tried again. */
const FULL_RETRY_MS = 10_000
/** Compared with reading a row from the database. */
const ROW_COST = 0.05

export class RuleFiller {
  readonly #options: RuleFillerOptions
  readonly #filler: MemoryFiller<RulesRequest>
  readonly #rows = new Map<string, string>([[KINDS_ROW, ',']])
  #unsent = new Set<string>()
  readonly #withoutRoom = new Set<string>()
  #knowledge: Knowledge = 'none'
  /** null: nginx's rows are unknown */
  #watermark: string | null = null
  #status: RulesInNginx = {
    state: 'copying',
    detail: 'the agent has not caught up with its cluster',
  }
  #retryAt = 0
  /** log index of `#rows` */
  #index = 0
  /** Log index of the rules that nginx has; null: it has none, or lacks some. */
  inForce: number | null = null

  constructor(options: RuleFillerOptions) {
    this.#options = options
    this.#filler = new MemoryFiller({
      socket: options.socket,
      path: '/rules',
      timeoutMs: TIMEOUT_MS,
      clock: options.clock,
      round: send => this.#round(send),
      onProblem: problem => {
        this.inForce = null
        this.#setStatus('unreachable', problem)
      },
    })
  }

  status(): RulesInNginx {
    return this.#status
  }

  /** @param rows null deletes */
  update(rows: ReadonlyMap<string, string | null>, index: number): void {
    this.#index = index
    for (const [name, text] of rows) this.#setRow(name, text)
    const kinds = this.#options.kinds.filter(kind => this.#rows.has(kind))
    this.#setRow(KINDS_ROW, ['', ...kinds, ''].join(','))
    void this.#filler.fill()
  }

  setVersions(text: string): void {
    this.#setRow(VERSIONS_ROW, text)
    if (this.#unsent.size > 0) void this.#filler.fill()
  }

  /** Resolves when nginx has all rows so far, or cannot take them. */
  filled(): Promise<unknown> {
    return this.#filler.fill()
  }

  trust(knowledge: Knowledge): void {
    this.#knowledge = knowledge
    void this.#filler.fill()
  }

  stop(): void {
    this.#knowledge = 'none'
    this.#filler.stop()
  }

  #setRow(name: string, text: string | null): void {
    if (text === (this.#rows.get(name) ?? null)) return
    if (text === null) this.#rows.delete(name)
    else this.#rows.set(name, text)
    // The first batches are a whole copy anyway.
    if (this.#knowledge !== 'none') this.#unsent.add(name)
  }

  async #round(send: Send<RulesRequest>): Promise<number | null> {
    if (this.#knowledge === 'none') return null
    const { clock } = this.#options
    const post: Post = async request => JSON.parse(await send(request))
    if (clock.now() >= this.#retryAt) {
      this.#retryAt = clock.now() + FULL_RETRY_MS
      for (const name of this.#withoutRoom) this.#unsent.add(name)
    }
    const { mark: watermark } = await post({})
    if (watermark !== this.#watermark && !(await this.#beginCopy(post))) return null
    const index = this.#index
    await this.#sendRows(post, watermark)
    const missing = this.#withoutRoom.size
    this.inForce = missing === 0 ? index : null
    if (missing === 0) {
      this.#setStatus('following', '')
      return null
    }
    const remedy = 'remove rules, or render with a larger --edge-reads'
    this.#setStatus('full', `${missing} rows do not fit into nginx's memory: ${remedy}`)
    return Math.max(0, this.#retryAt - clock.now())
  }

  /** Marks all rows of both sides as unsent. False if nginx has rules that may be newer than those of this node. */
  async #beginCopy(post: Post): Promise<boolean> {
    const { names, isCompiled } = await post({ list: true })
    if (this.#knowledge === 'stored' && (isCompiled || names.includes(KINDS_ROW))) return false
    this.#setStatus('copying', '')
    await finishInTurns(this.#addUnsent(names))
    await finishInTurns(this.#addUnsent(this.#rows.keys()))
    return true
  }

  *#addUnsent(names: Iterable<string>): Work<void> {
    for (const name of names) {
      this.#unsent.add(name)
      yield ROW_COST
    }
  }

  async #sendRows(post: Post, watermark: string): Promise<void> {
    const updates = await finishInTurns(this.#takeUnsent())
    let from = watermark
    this.#watermark = null
    for (const rows of updates.length === 0 ? [] : splitUpdates(updates)) {
      const to = randomUUID()
      const response = await post({ from, to, rows })
      if (response.mark !== to) throw new Error('nginx has lost its rules')
      for (const name of response.names) this.#withoutRoom.add(name)
      from = to
    }
    this.#watermark = from
  }

  /** Rows come before heads, then deletions, so that no head refers to a row that is not there. The versions come last. */
  *#takeUnsent(): Work<RowUpdate[]> {
    const { kinds } = this.#options
    const byKind = kinds.map((): RowUpdate[] => [])
    const heads: RowUpdate[] = []
    const deleted: RowUpdate[] = []
    const names = this.#unsent
    this.#unsent = new Set()
    const versions = names.delete(VERSIONS_ROW) ? [this.#updateOf(VERSIONS_ROW)] : []
    this.#withoutRoom.delete(VERSIONS_ROW)
    for (const name of names) {
      yield ROW_COST
      this.#withoutRoom.delete(name)
      const text = this.#rows.get(name)
      if (text === undefined) deleted.push([name])
      else if (name === KINDS_ROW) heads.push([name, text])
      else if (kinds.includes(name)) heads.unshift([name, text])
      else byKind.at(kinds.findIndex(kind => name.startsWith(kind)))?.push([name, text])
    }
    return byKind.flat().concat(heads, deleted, versions)
  }

  #updateOf(name: string): RowUpdate {
    const text = this.#rows.get(name)
    return text === undefined ? [name] : [name, text]
  }

  #setStatus(state: RulesInNginx['state'], detail: string): void {
    const isNews = state !== this.#status.state && this.#rows.size > 2
    this.#status = { state, detail }
    const level = detail === '' ? 'info' : 'warn'
    if (isNews) this.#options.logger[level]({ detail }, `rules in nginx: ${state}`)
  }
}
