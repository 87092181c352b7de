/** `raft-nginx machine logs`. */
import { setTimeout as pause } from 'node:timers/promises'
import { InvalidArgumentError } from 'commander'
import { parseBody } from '../../cli/client.ts'
import { CommandError, EXIT } from '../../cli/command-error.ts'
import { type Context, joinLines } from '../../cli/context.ts'
import { thousands } from '../../lib/pure/format.ts'
import { withQuery } from '../../sdk/client/encoding.ts'
import { LogPosition } from '../../types/log-position.ts'
import { LOG_LINES, LOGS_PATH, type LogLine, type MachineLogs } from '../../types/machine-logs.ts'
import { MACHINE_NAME } from '../../types/machines.ts'
import { fetchMachines, requireMachine } from './requests.ts'

const POLL_MS = 500

export interface FollowOptions {
  /** Without a name, the lines of all state machines come, and those of deployments that have failed before the code told its name. */
  readonly name?: string
  /** How many of the existing lines come first. */
  readonly lines?: number
  readonly pollMs?: number
  /** Gets what is said about lines that are missing. */
  readonly onNote?: (text: string) => void
}

export function parseLines(text: string): number {
  if (/^\d{1,9}$/.test(text) && Number(text) <= LOG_LINES.max) return Number(text)
  throw new InvalidArgumentError(`It must be a whole number up to ${LOG_LINES.max}.`)
}

export async function logs(
  context: Context,
  name: string,
  { lines, follow }: { readonly lines: number; readonly follow?: boolean },
): Promise<void> {
  const onNote = (text: string): unknown => context.stderr.write(`${joinLines([text])}\n`)
  const onLine = (line: LogLine): unknown =>
    context.stdout.write(`${context.json ? JSON.stringify(line) : formatLogLine(line)}\n`)
  // A first deployment that has failed leaves lines, but no machine.
  const found = MACHINE_NAME.test(name) ? await fetchLogs(context, { name, limit: lines }) : null
  if (!found?.lines.length) requireMachine(await fetchMachines(context), name)
  if (found === null) return
  if (follow) return followLogs(context, { name, lines, onNote }, onLine, context.interrupt())

  for (const note of missingNotes(found)) onNote(note)
  if (found.hasMore) onNote('older lines are left out; see --lines')
  if (context.json) context.stdout.write(`${JSON.stringify(found)}\n`)
  else if (found.lines.length > 0 || found.hasMore) found.lines.forEach(onLine)
  else onNote(`${name} has no recent lines`)
}

/** Calls `onLine` once for each line, until `signal` aborts. It waits for agents that are down. @throws CommandError */
export async function followLogs(
  context: Pick<Context, 'client'>,
  { name, lines = LOG_LINES.default, pollMs = POLL_MS, onNote }: FollowOptions,
  onLine: (line: LogLine) => void,
  signal: AbortSignal,
): Promise<void> {
  const position = new LogPosition()
  let notes: readonly string[] = []
  let isFirst = true
  const noteNew = (present: readonly string[]): void => {
    for (const note of present) if (!notes.includes(note)) onNote?.(note)
    notes = present
  }
  const poll = async (): Promise<void> => {
    const query = { name, limit: isFirst ? lines : LOG_LINES.max, after: position.after }
    const found = await fetchLogs(context, query, signal)
    const fresh = position.advance(found)
    noteNew(missingNotes(found))
    if (found.hasMore && !isFirst && fresh.length === found.lines.length)
      onNote?.('some lines are left out')
    for (const line of fresh) onLine(line)
    isFirst = false
  }
  do {
    await poll().catch(error => {
      if (signal.aborted) return
      if (!(error instanceof CommandError) || error.exitCode !== EXIT.unsettled) throw error
      noteNew([`missing: all nodes: ${error.message}; trying again`])
    })
  } while (await pause(pollMs, true, { signal }).catch(() => false))
}

/**
 * Formats a line for a terminal, without the last line break. Further lines of the user's text are marked, so that none can pass for
 * another entry.
 * @param origin what precedes the handler. Default: time, node and version
 */
export function formatLogLine(line: LogLine, origin: string = originOf(line)): string {
  const { node, handler, kind, text, dropped } = line
  const [first, ...further] = text.split(/\r?\n/)
  const gap = `(${node} has dropped ${thousands(dropped)} ${dropped === 1 ? 'line' : 'lines'})`
  return joinLines([
    ...(dropped > 0 ? [gap] : []),
    `${origin}  ${handler ?? '-'}  ${kind === 'error' ? 'error: ' : ''}${first}`,
    ...further.map(each => `  | ${each}`),
  ])
}

function originOf({ time, node, version }: LogLine): string {
  return `${new Date(time).toISOString()}  ${node}  v${version}`
}

function missingNotes({ missing }: MachineLogs): string[] {
  return missing.map(({ node, reason }) => `missing: ${node}: ${reason}`)
}

async function fetchLogs(
  { client }: Pick<Context, 'client'>,
  query: Parameters<typeof withQuery>[1],
  signal?: AbortSignal,
): Promise<MachineLogs> {
  const path = withQuery(LOGS_PATH, query)
  return parseBody(
    await client.expect({ method: 'GET', path, repeatable: true, ...(signal && { signal }) }),
  )
}
