/**
 * Raises `worker_connections` and `worker_rlimit_nofile` in the operator's files. A comment keeps the former value, so that
 * the removal restores the text exactly. Texts have one character for each byte of the file.
 */

import { realpathSync } from 'node:fs'
import { RAISED_COMMENT, RAISED_LIMITS } from '../shared/nginx/config/raised-limits.ts'
import {
  childrenOf,
  type Directive,
  named,
  parseDirectives,
} from '../shared/nginx/config/syntax.ts'
import { openFilesMaxOf } from '../shared/nginx/file-limits.ts'
import { isWithin } from '../store/config/installation-paths.ts'
import { bytesAsText, fileStep } from './file-steps.ts'
import type { Host } from './host.ts'
import { mainFileOf, runningNginx, testNginx } from './nginx.ts'
import type { Step } from './steps.ts'

type Limit = 'worker_connections' | 'worker_rlimit_nofile'

const WAS = `${RAISED_COMMENT}: was`
/** For a directive whose line goes on after the semicolon. */
const LINE_BREAK = ', with this line break'
const CHANGED = new RegExp(
  String.raw`(worker_\w+\s+)(\d+); ${WAS} (\d+)(?:${LINE_BREAK}\r?\n)?`,
  'g',
)
const ADDED = new RegExp(
  String.raw`(?:\r?\n {4}worker_connections|worker_rlimit_nofile) \d+; ${WAS} not set\r?\n`,
  'g',
)

/** One step for each limit. A limit that is higher already stays. */
export async function limitSteps(host: Host): Promise<Step[]> {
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
    return file === undefined ? [] : [limitStep(file, limit, least)]
  }
  return [
    ...stepsFor('worker_rlimit_nofile', openFiles),
    ...stepsFor('worker_connections', RAISED_LIMITS.connections),
  ]
}

/** The step reads the file when it runs, because an earlier step may have edited it. */
function limitStep(file: string, limit: Limit, least: number): Step {
  const write = (): Step =>
    fileStep(file, Buffer.from(withLimit(bytesAsText(file), limit, least), 'latin1'))
  const [former = 'not set'] = find(bytesAsText(file), limit)?.args ?? []
  let written: Step | null = null
  return {
    what: `set "${limit} ${Math.max(least, Number(former) || 0)};" in ${file} (was ${former})`,
    holds: () => write().holds([]),
    perform: () => {
      written = write()
      return written.perform()
    },
    undo: () => written?.undo() ?? null,
  }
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
  const start = text.lastIndexOf(former, line.end - 1 - former.length)
  const isQuoted = /['"]/.test(text.charAt(start - 1))
  const edited = `${text.slice(0, isQuoted ? start - 1 : start)}${value};`
  if (rest.startsWith(` ${RAISED_COMMENT}`)) return edited + rest
  const goesOn = !/^(?:[ \t]*\r?\n|[ \t]+#)/.test(rest)
  return `${edited} ${WAS} ${former}${goesOn ? LINE_BREAK + lineEnd : ''}${rest}`
}

/** Adds `worker_connections` at the start of the block `events`, and any other line before that block. */
function withAdded(text: string, line: string, lineEnd: string): string {
  const { end = 0 } = find(text, 'events') ?? {}
  const isInside = line.startsWith('worker_connections')
  const at = isInside ? end : text.lastIndexOf('events', end - 'events{'.length)
  return `${text.slice(0, at)}${isInside ? `${lineEnd}    ` : ''}${line}${lineEnd}${text.slice(at)}`
}

/** Undoes `withLimit`. A value that the operator has raised further stays, without the comment. */
export function withFormerLimits(text: string): string {
  const isOurs = (edit: string): boolean => {
    const most = edit.includes('nofile') ? RAISED_LIMITS.openFiles : RAISED_LIMITS.connections
    return Number(/\d+/.exec(edit)) <= most
  }
  return text
    .replace(ADDED, edit => (isOurs(edit) ? '' : edit.replace(` ${WAS} not set`, '')))
    .replace(CHANGED, (edit, name, value, former) => `${name}${isOurs(edit) ? former : value};`)
}

function find(text: string, name: string): Directive | undefined {
  const top = text.includes(name) ? parseDirectives(text) : []
  return named([...top, ...named(top, 'events').flatMap(childrenOf)], name)[0]
}
