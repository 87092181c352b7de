/**
 * Defines `raft-nginx site logs`, which prints a site's recent requests from all gateways, with the
 * causes of failures. With `--follow` it polls once a second, and prints the requests that it has
 * not seen yet.
 *
 * A *request* in this file is a logged request of a visitor, and a *query* is a call of the agent's
 * API. Visitors choose some of the printed text, so `harmless` escapes it before it is measured.
 */

import { isIP } from 'node:net'
import { setTimeout as pause } from 'node:timers/promises'
import { InvalidArgumentError } from 'commander'
import type { Command } from '../../../cli/command.ts'
import { CommandError, EXIT, failure } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { timeText } from '../../../lib/os/clock.ts'
import { parseHostPort } from '../../../lib/os/sockets.ts'
import { parseDuration } from '../../../lib/pure/duration.ts'
import { harmless } from '../../../lib/pure/harmless.ts'
import { normalAddress } from '../../../nginx/config/listen.ts'
import { withQuery } from '../../../sdk/client/encoding.ts'
import { normalName } from '../../model/host-names.ts'
import {
  type LoggedRequest,
  REQUESTS_DEFAULT,
  REQUESTS_MAX,
  REQUESTS_PATH,
  type SiteRequests,
  STATUS_FILTER,
  STATUS_FILTER_HINT,
} from '../../model/traffic/requests.ts'
import { withoutParameters } from '../collect/details.ts'
import { latencyText } from './table.ts'

interface LogsOptions {
  readonly status?: string
  readonly path?: string
  readonly client?: string
  readonly backend?: string
  readonly gateway?: string
  /** The time to look back, in seconds. */
  readonly since?: number
  readonly lines: number
  readonly follow?: boolean
}

const POLL_MS = 1_000
/**
 * Each query of `--follow` overlaps the previous one by this time, because a query may take that
 * long to reach a gateway. Without the overlap, requests could be missed.
 */
const OVERLAP_SECONDS = 10
/** The number of request ids that `--follow` remembers, so that it prints no request twice. */
const SEEN_MAX = 20 * REQUESTS_MAX
const TITLES = ['time', 'gateway', 'client', 'status', 'duration', 'backend', 'request', 'cause']
/**
 * The maximum width of a column. A longer cell is printed in full, and pushes the rest of its line
 * to the right.
 */
const COLUMN_CHARS_MAX = 48

const EPILOGUE = `
Each gateway keeps a site's latest requests in memory, errors longest. So a busy site
shows a sample; this is no access log. Paths have no query. With --follow, --json
prints one request on each line.`

/** Adds `logs` to the command `site`. */
export function addLogsCommand(site: Command): void {
  site
    .command('logs')
    .description('show recent requests from all gateways, and why they failed')
    .argument('<name>', 'one of its names')
    .option('--status <list>', 'only these: such as 5xx,404, or errors, or refused', parseStatus)
    .option('--path <prefix>', 'only paths that begin so', parsePath)
    .option('--client <address>', 'only the requests of this visitor', parseClient)
    .option('--backend <address>', 'only those that went to this IP:PORT last', parseBackend)
    .option('--gateway <id>', 'only those of this gateway')
    .option('--since <duration>', 'only those of this time until now, such as 10m', parseSince)
    .option('-n, --lines <count>', 'how many of the newest', parseLines, REQUESTS_DEFAULT)
    .option('-f, --follow', 'go on with new requests, until Ctrl-C')
    .addHelpText('after', EPILOGUE)
    .examples(
      'raft-nginx site logs shop.example --status 5xx --follow',
      'raft-nginx site logs shop.example --path /checkout --since 10m',
    )
    .reads(logs)
}

async function logs(context: Context, name: string, options: LogsOptions): Promise<void> {
  const { status, path, client, backend, gateway, since, lines } = options
  const site = normalName(name) ?? name.toLowerCase()
  const filters = { site, status, path, client, backend, gateway }
  const askedAt = performance.now()
  // With `--follow`, the first query fetches as many requests as possible, although only `lines`
  // are printed. Otherwise the next query would return the unprinted ones, and they would look new.
  const limit = options.follow ? REQUESTS_MAX : lines
  const first = await fetchRequests(context, { ...filters, seconds: since, limit })

  const printer = new Printer(context)
  printer.missing(first.missing)
  // `isKnown` says whether some gateway knows the site, and `missing` lists the gateways whose requests are missing.
  // Every gateway knows all sites, so one response is enough to tell that a site does not exist. The exception is
  // --gateway: if that one gateway has not responded, the site may well exist.
  if (!first.isKnown && (gateway === undefined || first.missing.length === 0))
    throw failure(`there is no site ${name}, and no requests for it; see "raft-nginx site list"`)

  if (options.follow) {
    printer.requests(first.requests.slice(Math.max(0, first.requests.length - lines)))
    return follow(context, printer, { filters, first, askedAt, since })
  }

  if (context.json) context.stdout.write(`${JSON.stringify(first)}\n`)
  else if (first.requests.length > 0) printer.requests(first.requests)
  else printer.note(`no recent request of ${first.site} matches`)
}

type Filters = Readonly<Record<string, string | number | undefined>>

/** The first query and its response. */
interface FirstQuery {
  readonly filters: Filters
  readonly since: number | undefined
  readonly askedAt: number
  readonly first: SiteRequests
}

/** Polls for new requests until Ctrl-C. */
async function follow(context: Context, printer: Printer, start: FirstQuery): Promise<void> {
  const signal = context.interrupt()
  const keyOf = ({ gateway, id }: LoggedRequest): string => `${gateway} ${id}`
  let seen = new Set(start.first.requests.map(keyOf))
  let { askedAt } = start
  while (await pause(POLL_MS, true, { signal }).catch(() => false)) {
    const now = performance.now()
    // The overlap must not reach back to requests that --since has excluded.
    // `queriedSeconds` is the length of the period that the earlier queries have covered.
    const queriedSeconds = (askedAt - start.askedAt) / 1000 + (start.since ?? OVERLAP_SECONDS)
    const overlap = Math.min(OVERLAP_SECONDS, queriedSeconds)
    const seconds = ((now - askedAt) / 1000 + overlap).toFixed(3)
    try {
      const parameters = { ...start.filters, seconds, limit: REQUESTS_MAX }
      const { requests, hasMore, missing } = await fetchRequests(context, parameters, signal)
      const fresh = requests.filter(request => !seen.has(keyOf(request)))
      printer.missing(missing)
      // The response was cut at its limit, and has no request in common with the earlier responses.
      // So some requests in between may have been skipped.
      if (hasMore && fresh.length === requests.length) printer.note('some requests are left out')
      printer.requests(fresh)
      seen = new Set([...seen, ...fresh.map(keyOf)].slice(-SEEN_MAX))
      askedAt = now
    } catch (error) {
      if (signal.aborted) return
      // The exit code `unsettled` means that no agent has responded, and 429 that the agent is
      // busy.
      const isTemporary =
        error instanceof CommandError && (error.exitCode === EXIT.unsettled || error.status === 429)
      if (!isTemporary) throw error
      printer.missing([{ node: 'all gateways', reason: `${error.message}; trying again` }])
    }
  }
}

function fetchRequests(
  { client }: Context,
  filters: Filters,
  signal?: AbortSignal,
): Promise<SiteRequests> {
  return client.get(withQuery(REQUESTS_PATH, filters), signal)
}

/** Prints requests to stdout, and notes to stderr. */
class Printer {
  readonly #context: Context
  /**
   * The width of each column. A width grows with the cells and never shrinks. The list is empty
   * until the titles are printed.
   */
  readonly #widths: number[] = []
  #missing: ReadonlySet<string> = new Set()

  constructor(context: Context) {
    this.#context = context
  }

  note(text: string): void {
    this.#context.stderr.write(`${harmless(text)}\n`)
  }

  /**
   * Prints a note for each gateway whose requests are missing, unless that gateway was already
   * missing in the previous response.
   */
  missing(gateways: SiteRequests['missing']): void {
    for (const { node, reason } of gateways)
      if (!this.#missing.has(node)) this.note(`missing: ${node}: ${reason}`)
    this.#missing = new Set(gateways.map(({ node }) => node))
  }

  requests(requests: readonly LoggedRequest[]): void {
    if (requests.length === 0) return
    const { json, stdout } = this.#context
    const lines = json ? requests.map(request => JSON.stringify(request)) : this.#table(requests)
    stdout.write(`${lines.join('\n')}\n`)
  }

  #table(requests: readonly LoggedRequest[]): string[] {
    const widths = this.#widths
    const rows = [...(widths.length === 0 ? [TITLES] : []), ...requests.map(cellsOf)]
    for (const row of rows) {
      for (const [column, { length }] of row.entries())
        widths[column] = Math.max(widths[column] ?? 0, Math.min(COLUMN_CHARS_MAX, length))
    }
    const padded = rows.map(row => row.map((cell, column) => cell.padEnd(widths[column] ?? 0)))
    return padded.map(row => row.join('  ').trimEnd())
  }
}

function cellsOf(request: LoggedRequest): string[] {
  const { time, gateway, client, status, duration, backend, method, path, cause } = request
  const target = `${method} ${path}`.trim() || '-'
  const response = [`${status}`, latencyText(duration), backend ?? '-']
  return [timeText(time), gateway, client, ...response, target, cause].map(harmless)
}

// The parsers of the options refuse a value that can match no request. The empty result would look like a site without failures.

function parseStatus(text: string): string {
  const list = text.toLowerCase().replace(/\s*,\s*/g, ',')
  if (STATUS_FILTER.test(list)) return list
  throw new InvalidArgumentError(`It ${STATUS_FILTER_HINT}.`)
}

function parsePath(text: string): string {
  if (text.startsWith('/') && !text.includes('?') && withoutParameters(text) === text) return text
  throw new InvalidArgumentError('It must begin with /, and have no query or parameters.')
}

function parseClient(text: string): string {
  if (isIP(text) !== 0) return normalAddress(text)
  throw new InvalidArgumentError('It must be one IP address, such as 203.0.113.9.')
}

function parseBackend(text: string): string {
  if (text.startsWith('unix:/')) return text
  const backend = parseHostPort(text)
  const host = backend?.host || '127.0.0.1'
  if (backend === null || isIP(host) === 0)
    throw new InvalidArgumentError('It must be IP:PORT, :PORT or unix:/PATH.')
  return `${isIP(host) === 6 ? `[${normalAddress(host)}]` : host}:${backend.port}`
}

/** @returns seconds */
function parseSince(text: string): number {
  const ms = parseDuration(text)
  if (ms !== null && ms > 0) return ms / 1000
  throw new InvalidArgumentError('It must be a duration, such as 30s, 10m or 2h.')
}

function parseLines(text: string): number {
  if (/^\d{1,9}$/.test(text) && Number(text) <= REQUESTS_MAX) return Number(text)
  throw new InvalidArgumentError(`It must be a whole number up to ${REQUESTS_MAX}.`)
}
