/**
 * Clients that watch keys and move between gateways. Each must receive every change exactly once,
 * in order, and all must receive the same.
 */

import http from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { Chance } from '../../../agent/test/raft/simulation/chance.ts'
import type { ClientContext } from './clients.ts'
import type { Acknowledged } from './record.ts'

/** The watched prefix of each client. */
const PREFIXES: readonly string[] = ['', '', 'set/']
/** How long a client stays at one gateway, ms. */
const STAY_MS = { min: 1_500, max: 12_000 }
/** A client moves on if it has received nothing for this time. A bookmark is sent every 10 s. */
const SILENCE_MS = 15_000
const RETRY_MS = 200

/**
 * A part of the log of which a watcher has received all changes: the entries after `after`, up to
 * `to`.
 */
export interface Stretch {
  readonly after: number
  to: number
}

/** The state of one watching client. */
export interface Watcher {
  readonly name: string
  readonly prefix: string
  readonly stretches: Stretch[]
  /** the current stretch; null if the watch must start again without a resume point */
  stretch: Stretch | null
  /** received changes as text, by log index */
  readonly seen: Map<number, string>
}

/** A `set` or `delete` operation. */
interface Change {
  readonly op: string
  readonly key: string
  readonly value?: string
}

/**
 * @returns errors: changes that watchers received differently or only one received, and
 * acknowledged writes that are missing
 */
export function judgeWatches(
  watchers: readonly Watcher[],
  acknowledged: readonly Acknowledged[],
): string[] {
  const pairs = watchers.flatMap(one =>
    watchers.filter(other => other !== one).map(other => [one, other] as const),
  )
  return [
    ...pairs.flatMap(([one, other]) => differences(one, other)),
    ...watchers.flatMap(watcher => missing(watcher, acknowledged)),
  ]
}

/** Changes that `one` has received and `other` has not, although it should have. */
function differences(one: Watcher, other: Watcher): string[] {
  return [...one.seen].flatMap(([index, text]) => {
    if (!covers(other, index)) return []
    const wanted = below(text, other.prefix)
    const told = below(other.seen.get(index) ?? '', one.prefix)
    if (told === wanted) return []
    return [
      `entry ${index}: ${one.name} received "${wanted}", but ${other.name} received "${told}"`,
    ]
  })
}

function missing(watcher: Watcher, acknowledged: readonly Acknowledged[]): string[] {
  return acknowledged.flatMap(({ index, key, value }) => {
    if (!key.startsWith(watcher.prefix) || !covers(watcher, index)) return []
    const lines = (watcher.seen.get(index) ?? '').split('\n')
    if (lines.includes(`set ${key} ${value}`)) return []
    return [`${watcher.name} did not receive entry ${index}, which set ${key} to ${value}`]
  })
}

function covers({ stretches }: Watcher, index: number): boolean {
  return stretches.some(({ after, to }) => after < index && index <= to)
}

/** The changes of keys with this prefix. */
function below(text: string, prefix: string): string {
  const lines = text.split('\n').filter(line => line.split(' ')[1]?.startsWith(prefix))
  return lines.join('\n')
}

export class Watches {
  readonly #context: ClientContext
  readonly #watchers: Watcher[] = PREFIXES.map((prefix, at) => {
    const seen = new Map<number, string>()
    return { name: `watcher${at}`, prefix, stretches: [], stretch: null, seen }
  })
  readonly #open = new Set<http.ClientRequest>()

  constructor(context: ClientContext) {
    this.#context = context
  }

  start(): Promise<void>[] {
    return this.#watchers.map(watcher => this.#run(watcher))
  }

  /** Closes all open watches. */
  close(): void {
    for (const request of this.#open) request.destroy()
  }

  check(): void {
    const { ledger } = this.#context
    const wrong = judgeWatches(this.#watchers, ledger.acknowledged)
    for (const text of wrong) ledger.violation(text)
  }

  get events(): number {
    return this.#watchers.reduce((sum, { seen }) => sum + seen.size, 0)
  }

  async #run(watcher: Watcher): Promise<void> {
    const chance = new Chance(this.#context.seed, watcher.name)
    while (!this.#context.isOver()) {
      const url = chance.oneOf(this.#context.gateways())
      const stay = chance.within(STAY_MS.min, STAY_MS.max)
      const status = await this.#stay(watcher, url, stay)
      // The server no longer has the changes after the resume point. Start again with current
      // changes.
      if (status === 410) watcher.stretch = null
      if (status !== 200) await sleep(RETRY_MS)
    }
  }

  /** @returns the HTTP status, or 0 without a response */
  #stay(watcher: Watcher, url: string, ms: number): Promise<number> {
    const since = watcher.stretch === null ? '' : `&since=${watcher.stretch.to}`
    const prefix = encodeURIComponent(watcher.prefix)
    return new Promise(resolve => {
      let status = 0
      const request = http.get(`${url}/v1/watch?prefix=${prefix}${since}`, { agent: false })
      this.#open.add(request)
      const end = () => {
        clearTimeout(timer)
        this.#open.delete(request)
        request.destroy()
        resolve(status)
      }
      const timer = setTimeout(end, ms)
      request.setTimeout(Math.min(ms, SILENCE_MS), end)
      request.on('error', end)
      request.on('close', end)
      request.on('response', response => {
        status = response.statusCode ?? 0
        if (status !== 200) {
          end()
          return
        }
        const parts = new EventParts((name, id, data) => this.#told(watcher, name, id, data))
        response.setEncoding('utf8')
        response.on('data', (text: string) => parts.push(text))
        response.on('error', end)
        response.on('end', end)
      })
    })
  }

  #told(watcher: Watcher, name: string, id: number | null, data: string): void {
    const { ledger } = this.#context
    if (id === null) return
    const { stretch } = watcher
    if (stretch === null) {
      // The first event is a bookmark. The watcher receives all changes after its index.
      if (name !== 'bookmark')
        ledger.violation(`${watcher.name} received ${name} ${id} before the first bookmark`)
      watcher.stretch = { after: id, to: id }
      watcher.stretches.push(watcher.stretch)
      return
    }
    const goesBack = name === 'change' ? id <= stretch.to : id < stretch.to
    if (goesBack) {
      ledger.violation(`${watcher.name} received ${name} ${id} after index ${stretch.to}`)
      return
    }
    stretch.to = id
    if (name !== 'change') return
    const { index, changes } = JSON.parse(data) as { index: number; changes: readonly Change[] }
    if (index !== id)
      ledger.violation(`${watcher.name} received an event with id ${id} but index ${index}`)
    const strangers = changes.filter(({ key }) => !key.startsWith(watcher.prefix))
    if (strangers.length > 0)
      ledger.violation(
        `${watcher.name} received a change of ${strangers[0]?.key}, which is outside its prefix`,
      )
    watcher.seen.set(id, changes.map(textOf).join('\n'))
  }
}

function textOf({ op, key, value }: Change): string {
  if (op === 'delete') return `delete ${key}`
  return `set ${key} ${Buffer.from(value ?? '', 'base64').toString()}`
}

/** Parses Server-Sent Events from chunks of text. */
class EventParts {
  readonly #onEvent: (name: string, id: number | null, data: string) => void
  #rest = ''

  constructor(onEvent: (name: string, id: number | null, data: string) => void) {
    this.#onEvent = onEvent
  }

  push(text: string): void {
    const events = (this.#rest + text).split('\n\n')
    this.#rest = events.pop() ?? ''
    for (const event of events) {
      const fields = new Map<string, string>()
      for (const line of event.split('\n')) {
        const at = line.indexOf(': ')
        if (at > 0) fields.set(line.slice(0, at), line.slice(at + 2))
      }
      const id = fields.get('id')
      this.#onEvent(fields.get('event') ?? '', id ? Number(id) : null, fields.get('data') ?? '')
    }
  }
}
