/**
 * The independent client. It knows only what the application responds, and nothing of stages or of the gateways' logs. Like a
 * program that uses an API, it verifies certificates, follows no redirect, and gives up after some seconds.
 */
import http from 'node:http'
import https from 'node:https'
import { createSecureContext } from 'node:tls'
import { gunzipSync } from 'node:zlib'
import {
  type HttpResponse,
  RequestFailed,
  sendRequest,
} from '../../../agent/src/lib/os/http-request.ts'
import { parsedOrNull } from '../../../agent/src/lib/pure/parsed-or-null.ts'
import type { Prng } from '../../../agent/src/lib/pure/prng.ts'
import type { NodePlace } from '../../lib/layout.ts'
import { bodyOf, PAGES, type Page } from './application.ts'

export interface Visit {
  /** Unix ms of its beginning */
  readonly at: number
  readonly node: string
  /** its name and its page */
  readonly kind: string
  /** null: it got its page */
  readonly failure: string | null
}

export interface VisitorsOptions {
  readonly site: string
  readonly isTls: boolean
  readonly nodes: readonly NodePlace[]
  /** requests a second, at all gateways together */
  readonly rate: number
  readonly random: Prng
  readonly roots: string
}

export const PATIENCE_MS = 5_000
/** Beyond the page's own time. */
const SLOW_MS = 2_500
/** After a longer stall, the requests that were missed are not made up for: the burst would cause the next stall. */
const LAG_MS_MAX = 300
const WWW_PERCENT = 30
const LOTS = PAGES.flatMap(page => Array<Page>(page.weight).fill(page))

export class Visitors {
  /** without the noise */
  readonly visits: Visit[] = []
  readonly #options: VisitorsOptions
  readonly #agent: http.Agent
  #timer: NodeJS.Timeout | undefined

  constructor(options: VisitorsOptions) {
    const { isTls, roots } = options
    this.#options = options
    this.#agent = isTls
      ? new https.Agent({ keepAlive: true, secureContext: createSecureContext({ ca: roots }) })
      : new http.Agent({ keepAlive: true })
    this.#plan(performance.now())
  }

  stop(): void {
    clearTimeout(this.#timer)
    this.#agent.destroy()
  }

  /** Requests arrive independently of each other. */
  #plan(last: number): void {
    const { random, rate } = this.#options
    const next = last - (1000 / rate) * Math.log(random.between(1, 1_000_000) / 1_000_000)
    this.#timer = setTimeout(
      () => {
        void this.#visit()
        this.#plan(Math.max(next, performance.now() - LAG_MS_MAX))
      },
      Math.max(0, next - performance.now()),
    )
  }

  async #visit(): Promise<void> {
    const { site, nodes, random } = this.#options
    const node = nodes[random.between(0, nodes.length)] as NodePlace
    const page = LOTS[random.between(0, LOTS.length)] as Page
    const name = random.between(0, 100) < WWW_PERCENT ? `www.${site}` : site
    const path = page.path.replace('#', `${random.between(0, 5_000)}`)
    const at = Date.now()
    const failure = await this.#failureOf(node, name, page, path)
    if (page.status === undefined)
      this.visits.push({ at, node: node.id, kind: name + page.path, failure })
  }

  async #failureOf(
    node: NodePlace,
    name: string,
    page: Page,
    path: string,
  ): Promise<string | null> {
    const { isTls, roots } = this.#options
    const startedAt = performance.now()
    let isReused = false
    try {
      const response = await sendRequest({
        tls: isTls,
        host: node.host,
        port: node.sitePorts?.[isTls ? 'https' : 'http'] ?? 0,
        ...(isTls && { servername: name, ca: roots }),
        agent: this.#agent,
        method: page.method ?? 'GET',
        path,
        headers: { Host: name, 'User-Agent': 'visitor', 'Accept-Encoding': 'gzip' },
        ...(page.uploadBytes && { body: 'x'.repeat(page.uploadBytes) }),
        timeoutMs: PATIENCE_MS,
        bytesMax: 1e5,
        onSocket(socket) {
          isReused = socket.bytesRead > 0
        },
      })
      return faultOf(response, path, performance.now() - startedAt - (page.ms ?? 0))
    } catch (error) {
      if (!(error instanceof RequestFailed)) throw error
      // A reload closes idle connections, and clients then try again.
      if (isReused && /socket hang up|ECONNRESET|EPIPE/.test(error.message))
        return this.#failureOf(node, name, page, path)
      return error.isLate ? 'no response' : (error.code ?? error.message)
    }
  }
}

function faultOf(
  { status, headers, body }: HttpResponse,
  path: string,
  lateMs: number,
): string | null {
  if (status !== 200) return `status ${status}`
  const isZipped = headers['content-encoding'] === 'gzip'
  const text = `${isZipped ? parsedOrNull(() => gunzipSync(body)) : body}`
  if (text !== bodyOf(path)) return 'a wrong page'
  return lateMs > SLOW_MS ? 'slow' : null
}

/** A time in which some gateways had a change. Unix ms. */
export interface Exposure {
  readonly from: number
  readonly to: number
  readonly gateways: readonly string[]
}

export interface Harm {
  readonly failures: number
  readonly example: string
  /** From the first failure to the last, in the longest exposure in which nearly all requests between them have failed. */
  readonly outageSeconds: number | null
}

const FAILURES_MIN = 3
const OUTAGE_MIN = 10

/** The visits to those pages that have worked before the first exposure. */
export function judgedOf(visits: readonly Visit[], exposures: readonly Exposure[]): Visit[] {
  const balance = new Map<string, number>()
  for (const { at, kind, failure } of visits)
    if (at < (exposures[0]?.from ?? 0))
      balance.set(kind, (balance.get(kind) ?? 0) + (failure === null ? 1 : -4))
  return visits.filter(({ kind }) => (balance.get(kind) ?? 0) > 0)
}

/** Null unless some have failed, and far more of them where the change was. */
export function harmIn(judged: readonly Visit[], exposures: readonly Exposure[]): Harm | null {
  const during = ({ from, to, gateways }: Exposure, isChanged: boolean): Visit[] =>
    judged.filter(({ at, node }) => at >= from && at <= to && gateways.includes(node) === isChanged)
  const failedAt = (isChanged: boolean): Visit[] =>
    exposures.flatMap(each => during(each, isChanged)).filter(hasFailed)
  const failed = failedAt(true)
  const [example] = failed
  if (!example || failed.length < FAILURES_MIN + 3 * failedAt(false).length) return null
  // Of several outages in one file the quickest ends the rollout, so the last exposure alone would flatter.
  const outages = exposures.flatMap(exposure => {
    const times = during(exposure, true).flatMap(visit => (hasFailed(visit) ? visit.at : []))
    const span = { ...exposure, from: Math.min(...times), to: Math.max(...times) }
    const isTotal = times.length >= Math.max(OUTAGE_MIN, 0.9 * during(span, true).length)
    return isTotal ? (span.to - span.from) / 1000 : []
  })
  return {
    failures: failed.length,
    example: `${example.kind}: ${example.failure}`,
    outageSeconds: outages.length === 0 ? null : Math.max(...outages),
  }
}

function hasFailed({ failure }: Visit): boolean {
  return failure !== null
}
