/**
 * The option `--wait` of `raft-nginx pool drain` and `pool down`. It polls the agent until no
 * gateway has an open request to the given backends, so that the operator can then stop them
 * safely. `pool register` waits in the same way before it stops its backend.
 */
import { setTimeout as pause } from 'node:timers/promises'
import { InvalidArgumentError } from 'commander'
import { jsonRequest, parseBody } from '../../../cli/client.ts'
import type { Command } from '../../../cli/command.ts'
import { CommandError, EXIT } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { parseDuration } from '../../../lib/pure/duration.ts'
import { countOf, firstLines } from '../../../lib/pure/format.ts'
import {
  type OpenRequests,
  REQUESTS_PATH,
  type RequestsQuestion,
} from '../../model/pools/api-types.ts'

const WAIT_DEFAULT = '5m'
const WAIT_MS_MAX = 86_400_000
const POLL_MS_MIN = 200
const POLL_MS_MAX = 1_000
/**
 * During this first part of the wait, the command polls quickly and prints no progress. After this
 * time nginx has closed its idle connections, so the remaining connections belong to real requests.
 */
const FAST_POLLING_MS = 5_000
/**
 * How long the command waits for edges that do not respond. The time is enough for an edge to find a new parent.
 * The command does not wait longer, because a large fleet always has some edges that are offline.
 */
const SILENT_EDGES_MS = 10_000

const SILENT_EDGES_WARNING =
  'off, or cut off from the core; an edge that is cut off still sends requests'

interface RemainingRequests {
  /** One line for each gateway that still has open requests, or whose requests are unknown. */
  readonly left: string[]
  /** The names of the edges that have not responded, as text. */
  readonly silentEdges?: string | undefined
}

export interface WaitOption {
  /** Timeout in ms. */
  readonly wait?: number
}

/** Parses a duration such as `10m`, or a bare number of seconds. Returns null for other text. */
function parseMs(text: string): number | null {
  return parseDuration(/^[0-9.]+$/.test(text) ? `${text}s` : text)
}

/** Parses a number of seconds or a duration. */
export function parseWait(text: string): number {
  const ms = parseMs(text)
  if (ms !== null && ms > 0 && ms <= WAIT_MS_MAX) return ms
  throw new InvalidArgumentError('It must be seconds or a duration up to 24h, such as 30 or 10m.')
}

export function withWaitOption(command: Command): Command {
  const parse = command.parseOptions.bind(command)
  // The value of `--wait` is optional. In `--wait shop 10.0.0.8:80`, commander would take the
  // pool's name as that value. So a `--wait` that is not followed by a time gets the default time.
  const withDefault = (word: string, index: number, words: string[]): string =>
    word === '--wait' && parseMs(words[index + 1] ?? '') === null ? `--wait=${WAIT_DEFAULT}` : word
  command.parseOptions = words => parse(words.map(withDefault))
  const text = `return when their requests have ended on all gateways, or fail after this time (default: ${WAIT_DEFAULT})`
  return command.option('--wait [time]', text, parseWait)
}

/**
 * With `--wait`, waits for the requests to end and prints the result. Without that option, returns
 * at once.
 * @param backends the name of a pool, and the addresses (`servers`) whose requests must end
 * @throws CommandError if requests are still open after the timeout
 */
export async function waitForDrainIfAsked(
  context: Context,
  backends: RequestsQuestion,
  { wait }: WaitOption,
): Promise<void> {
  if (wait === undefined || context.preview) return
  const fetchOpenRequests = async (): Promise<OpenRequests> => {
    // `repeatable` says that the request does no harm if it arrives twice.
    const request = { ...jsonRequest('POST', REQUESTS_PATH, backends), repeatable: true }
    return parseBody(await context.client.expect(request))
  }
  const startedAt = performance.now()
  const deadline = AbortSignal.timeout(Math.ceil(wait))
  const left = await pollUntilDrained(context, fetchOpenRequests, deadline)
  const addresses = backends.servers.join(', ')
  if (left.length > 0) {
    const title = `${addresses} gets no new requests of the pool ${backends.pool}, but after ${wait / 1000} s these are still open:`
    const hint =
      'This includes WebSockets, downloads, and requests of other pools to the same address'
    // `EXIT.unsettled` is exit status 3, which means that the outcome is not known yet.
    throw new CommandError(EXIT.unsettled, [title, ...left, hint].join('\n'), null)
  }

  const seconds = ((performance.now() - startedAt) / 1000).toFixed(1)
  if (!context.json)
    context.stdout.write(`no gateway has a request at ${addresses} any more, after ${seconds} s\n`)
}

/**
 * Polls until all requests have ended, and then returns an empty list. If `deadline` aborts first,
 * returns a line for each gateway that still has open requests.
 */
export async function pollUntilDrained(
  context: Context,
  fetchOpenRequests: () => Promise<OpenRequests>,
  deadline: AbortSignal,
): Promise<string[]> {
  const startedAt = performance.now()
  for (let lastPrinted = ''; ;) {
    const { left, silentEdges } = await fetchOpenRequests().then(remainingIn, remainingAfterError)
    const waitedMs = performance.now() - startedAt
    if (silentEdges !== undefined && waitedMs < SILENT_EDGES_MS && !deadline.aborted)
      left.push(`${silentEdges}: no response`)

    if (left.length === 0 || deadline.aborted) {
      if (silentEdges !== undefined)
        context.stderr.write(`warning: ${silentEdges}: ${SILENT_EDGES_WARNING}\n`)
      return left
    }

    const line = `waiting for ${left.join('; ')}\n`

    // Progress is printed only when it changes. The counts of a busy backend change at each poll,
    // so the comparison ignores them.
    const lineWithoutCounts = line.replace(/\d+ connections?/g, '')
    if (waitedMs >= FAST_POLLING_MS && lineWithoutCounts !== lastPrinted && !context.json) {
      context.stderr.write(line)
      lastPrinted = lineWithoutCounts
    }

    const pauseMs = waitedMs < FAST_POLLING_MS ? POLL_MS_MIN : POLL_MS_MAX
    await pause(pauseMs, null, { signal: deadline }).catch(() => {})
  }
}

function remainingIn({ gateways, silentEdges }: OpenRequests): RemainingRequests {
  const lines = gateways.flatMap(({ node, open, obstacle }) => {
    // `open` has the gateway's connections by address. `obstacle` says why the gateway cannot
    // confirm yet that its requests have ended.
    const counts = Object.entries(open).map(
      ([address, count]) => `${countOf(count, 'connection')} to ${address}`,
    )
    const parts = [...counts, obstacle].filter(Boolean)
    return parts.length > 0 ? [`${node}: ${parts.join(', ')}`] : []
  })
  // `firstLines` cuts a long list short, and ends it with "and N more".
  return { left: [...firstLines(lines)], silentEdges }
}

/**
 * An agent that cannot be reached may only be restarting. So a failure to reach it
 * (`EXIT.unsettled`) is reported as "the open requests are unknown", and the polling goes on. Other
 * errors are thrown.
 */
function remainingAfterError(error: unknown): RemainingRequests {
  if (!(error instanceof CommandError) || error.exitCode !== EXIT.unsettled) throw error
  return { left: [`all gateways: their requests are unknown (${error.message.split('\n')[0]})`] }
}
