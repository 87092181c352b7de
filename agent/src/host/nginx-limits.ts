/**
 * Raises `worker_connections` and `worker_rlimit_nofile` in the operator's files. A comment keeps the former value, so that
 * the removal restores the text exactly. Texts have one character for each byte of the file.
 */

import { realpathSync } from 'node:fs'
import { thousands } from '../lib/pure/format.ts'
import { RAISED_COMMENT, RAISED_LIMITS, type WorkerLimits } from '../nginx/config/raised-limits.ts'
import {
  argumentSpans,
  childrenOf,
  type Directive,
  named,
  parseDirectives,
} from '../nginx/config/syntax.ts'
import { openFilesMaxOf } from '../nginx/nginx-processes.ts'
import { configuredLimits, writesOfWorker } from '../nginx/render/write-limits.ts'
import { isWithin } from '../platform/settings/installation-paths.ts'
import { bytesAsText, editStep } from './file-steps.ts'
import type { Host } from './host.ts'
import { mainFileOf, runningNginx, testNginx } from './nginx.ts'
import type { Step } from './steps.ts'

const LIMITS = ['worker_connections', 'worker_rlimit_nofile'] as const
type Limit = (typeof LIMITS)[number]

const WAS = `${RAISED_COMMENT}: was`
/** For a directive whose line goes on after the semicolon. */
const LINE_BREAK = ', with this line break'
const CHANGED = new RegExp(String.raw`^ ${WAS} (\d+)(?:${LINE_BREAK}\r?\n)?`)
const ADDED = new RegExp(
  String.raw`(?:\r?\n {4}worker_connections|worker_rlimit_nofile) \d+; ${WAS} not set\r?\n`,
  'g',
)

/** One step for each limit. A limit that is higher already stays. */
export async function limitSteps(host: Host): Promise<{ steps: Step[]; limits: WorkerLimits }> {
  // nginx may reject files of ours that are about to be replaced.
  const read = await testNginx(host).catch(() => [mainFileOf(host)])
  const files = read.map(file => realpathSync(file)).filter(file => isWithin(file, host.root))
  const fileWith = (name: string) => files.find(file => find(bytesAsText(file), name))
  const connectionsFile = fileWith('worker_connections')
  const own = Number(find(bytesAsText(connectionsFile ?? ''), 'worker_connections')?.args[0]) || 0
  const openFiles = Math.min(
    Math.max(RAISED_LIMITS.openFiles, 2 * own),
    openFilesMaxOf(runningNginx(host)?.masterPid() ?? process.pid),
  )
  const stepsFor = (limit: Limit, least: number): Step[] => {
    const file = fileWith(limit) ?? fileWith('events')
    if (file === undefined) return []
    const [former = 'not set'] = find(bytesAsText(file), limit)?.args ?? []
    const what = `set "${limit} ${Math.max(least, Number(former) || 0)};" in ${file} (was ${former})`
    return [editStep(what, file, text => withLimit(text, limit, least))]
  }
  const { connections } = RAISED_LIMITS
  const steps = [
    ...stepsFor('worker_rlimit_nofile', openFiles),
    ...stepsFor('worker_connections', connections),
  ]
  return { steps, limits: { connections, openFiles } }
}

/** For a set-up that leaves the limits as they are. `status` names low limits only on a gateway with sites. */
export function lowLimitNotes(host: Host): string[] {
  const writes = writesOfWorker(configuredLimits(mainFileOf(host)))
  if (writes >= writesOfWorker(RAISED_LIMITS)) return []
  return [
    `nginx's limits allow each worker only ${thousands(writes)} writes at once, and a larger burst fails in part. To raise them: sudo raft-nginx host refresh --raise-limits`,
  ]
}

/** `worker_connections` gets the comment even if it is high enough: see `HostCapacity.isRaised`. */
export function withLimit(text: string, limit: Limit, least: number): string {
  const lineEnd = text.includes('\r\n') ? '\r\n' : '\n'
  const line = find(text, limit)
  if (line === undefined) return withAdded(text, `${limit} ${least}; ${WAS} not set`, lineEnd)
  const [former = ''] = line.args
  const value = Math.max(least, Number(former))
  if (value === Number(former) && limit !== 'worker_connections') return text
  const rest = text.slice(line.end)
  const edited = upToEnd(text, line, `${value}`)
  if (rest.startsWith(` ${WAS} `)) return edited + rest
  const goesOn = !/^(?:[ \t]*\r?\n|[ \t]+#)/.test(rest)
  return `${edited} ${WAS} ${former}${goesOn ? LINE_BREAK + lineEnd : ''}${rest}`
}

/** The text up to the directive's semicolon, with another value. Quotes and comments in the directive stay. */
function upToEnd(text: string, line: Directive, value: string): string {
  const [{ start, end } = line] = argumentSpans(text, line)
  return text.slice(0, start) + value + text.slice(end, line.end)
}

/** Adds `worker_connections` at the start of the block `events`, and any other line before that block. */
function withAdded(text: string, line: string, lineEnd: string): string {
  const { start = 0, end = 0 } = find(text, 'events') ?? {}
  const isInside = line.startsWith('worker_connections')
  const at = isInside ? end : start
  return `${text.slice(0, at)}${isInside ? `${lineEnd}    ` : ''}${line}${lineEnd}${text.slice(at)}`
}

/** Undoes `withLimit`. A value that the operator has raised further stays, without the comment. */
export function withFormerLimits(text: string): string {
  const withoutAdded = text.replace(ADDED, edit =>
    isOurs(edit, Number(/\d+/.exec(edit))) ? '' : edit.replace(` ${WAS} not set`, ''),
  )
  return LIMITS.reduce(withFormerValue, withoutAdded)
}

function withFormerValue(text: string, limit: Limit): string {
  const line = text.includes(WAS) ? find(text, limit) : undefined
  const [comment, former = ''] = CHANGED.exec(text.slice(line?.end)) ?? []
  if (line === undefined || comment === undefined) return text
  const [value = ''] = line.args
  const restored = upToEnd(text, line, isOurs(limit, Number(value)) ? former : value)
  return restored + text.slice(line.end + comment.length)
}

/** @param line has the name of the limit */
function isOurs(line: string, value: number): boolean {
  return value <= (line.includes('nofile') ? RAISED_LIMITS.openFiles : RAISED_LIMITS.connections)
}

function find(text: string, name: string): Directive | undefined {
  const top = text.includes(name) ? parseDirectives(text) : []
  const found = named([...top, ...named(top, 'events').flatMap(childrenOf)], name)
  // The file of a `map` may have `events` as a key.
  return found.find(({ block }) => (block !== null) === (name === 'events'))
}
