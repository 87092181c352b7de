/** Waits until the requests to some backends have ended on all gateways. */
import { setTimeout as pause } from 'node:timers/promises'
import { InvalidArgumentError } from 'commander'
import { countOf, firstLines } from '../../../cli/changes.ts'
import { jsonRequest, parseBody } from '../../../cli/client.ts'
import type { Command } from '../../../cli/command.ts'
import { CommandError, EXIT } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { parseDuration } from '../../../lib/duration.ts'
import {
  type OpenRequests,
  REQUESTS_PATH,
  type RequestsQuestion,
} from '../../../model/pools/api-types.ts'

const WAIT_DEFAULT = '5m'
const WAIT_MS_MAX = 86_400_000
const POLL_MS_MIN = 200
const POLL_MS_MAX = 1_000
/** Idle connections have closed after this time, so the remaining ones are worth reporting. */
const QUIET_MS = 5_000
/**
 * An edge that is looking for a new parent has found one after this time. The wait is no longer,
 * because among many edges some are always offline.
 */
const SILENT_EDGES_MS = 10_000

const SILENT_EDGES = 'off, or cut off from the core; an edge that is cut off still sends requests'

interface Left {
  readonly left: string[]
  readonly silentEdges?: string | undefined
}

export interface WaitOption {
  /** Timeout in ms. */
  readonly wait?: number
}

function msOf(text: string): number | null {
  return parseDuration(/^[0-9.]+$/.test(text) ? `${text}s` : text)
}

/** Parses a number of seconds or a duration. */
export function parseWait(text: string): number {
  const ms = msOf(text)
  if (ms !== null && ms > 0 && ms <= WAIT_MS_MAX) return ms
  throw new InvalidArgumentError('It must be seconds or a duration up to 24h, such as 30 or 10m.')
}

export function withWaitOption(command: Command): Command {
  const parse = command.parseOptions.bind(command)
  // In `--wait shop 10.0.0.8:80`, commander would take the pool's name as the time.
  command.parseOptions = words =>
    parse(
      words.map((word, at) =>
        word === '--wait' && msOf(words[at + 1] ?? '') === null ? `--wait=${WAIT_DEFAULT}` : word,
      ),
    )
  const text = `return when their requests have ended on all gateways, or fail after this time (default: ${WAIT_DEFAULT})`
  return command.option('--wait [time]', text, parseWait)
}

export async function confirmEnded(
  context: Context,
  question: RequestsQuestion,
  { wait }: WaitOption,
): Promise<void> {
  if (wait === undefined || context.preview) return
  const ask = async (): Promise<OpenRequests> => {
    const request = { ...jsonRequest('POST', REQUESTS_PATH, question), repeatable: true }
    return parseBody(await context.client.expect(request))
  }
  const startedAt = performance.now()
  const left = await awaitEnd(context, ask, AbortSignal.timeout(Math.ceil(wait)))
  const named = question.servers.join(', ')
  if (left.length > 0) {
    const title = `${named} gets no new requests of the pool ${question.pool}, but after ${wait / 1000} s these are still open:`
    const hint =
      'This includes WebSockets, downloads, and requests of other pools to the same address'
    throw new CommandError(EXIT.unsettled, [title, ...left, hint].join('\n'), null)
  }
  const seconds = ((performance.now() - startedAt) / 1000).toFixed(1)
  if (!context.json)
    context.stdout.write(`no gateway has a request at ${named} any more, after ${seconds} s\n`)
}

/**
 * @returns the requests that are still open on each gateway when `limit` aborts, or an empty list
 * if all have ended
 */
export async function awaitEnd(
  context: Context,
  ask: () => Promise<OpenRequests>,
  limit: AbortSignal,
): Promise<string[]> {
  const startedAt = performance.now()
  for (let told = ''; ; ) {
    const { left, silentEdges } = await ask().then(leftOf, unknownFor)
    const waitedMs = performance.now() - startedAt
    if (silentEdges !== undefined && waitedMs < SILENT_EDGES_MS && !limit.aborted)
      left.push(`${silentEdges}: no response`)
    if (left.length === 0 || limit.aborted) {
      if (silentEdges !== undefined)
        context.stderr.write(`warning: ${silentEdges}: ${SILENT_EDGES}\n`)
      return left
    }
    const line = `waiting for ${left.join('; ')}\n`
    // The counts of a busy backend change each time, so they are ignored in the comparison.
    const places = line.replace(/\d+ connections?/g, '')
    if (waitedMs >= QUIET_MS && places !== told && !context.json) {
      context.stderr.write(line)
      told = places
    }
    const pauseMs = waitedMs < QUIET_MS ? POLL_MS_MIN : POLL_MS_MAX
    await pause(pauseMs, null, { signal: limit }).catch(() => {})
  }
}

function leftOf({ gateways, silentEdges }: OpenRequests): Left {
  const lines = gateways.flatMap(({ node, open, obstacle }) => {
    const counts = Object.entries(open).map(
      ([address, count]) => `${countOf(count, 'connection')} to ${address}`,
    )
    const parts = [...counts, obstacle].filter(Boolean)
    return parts.length > 0 ? [`${node}: ${parts.join(', ')}`] : []
  })
  return { left: [...firstLines(lines)], silentEdges }
}

/** Treats an unreachable agent as an unknown result, because it may be restarting. */
function unknownFor(error: unknown): Left {
  if (!(error instanceof CommandError) || error.exitCode !== EXIT.unsettled) throw error
  return { left: [`all gateways: their requests are unknown (${error.message.split('\n')[0]})`] }
}
