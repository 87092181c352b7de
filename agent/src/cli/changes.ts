/**
 * How commands say what they have changed, or with `--preview` what they would change.
 *
 * A preview only reads. The command works out the change by itself, so agents of every version can serve a preview.
 */
import { CommandError } from './command-error.ts'
import { type Context, joinLines, printResult } from './context.ts'

const PAST = {
  add: 'added',
  change: 'changed',
  close: 'closed',
  count: 'counting',
  create: 'created',
  deploy: 'deployed',
  drain: 'drained',
  import: 'imported',
  move: 'moved',
  open: 'opened',
  order: 'ordered',
  purge: 'purged',
  'put back': 'put back',
  register: 'registered',
  reload: 'reloaded',
  remove: 'removed',
  replace: 'replaced',
  restore: 'restored',
  revoke: 'revoked',
  set: 'set',
  start: 'started',
  stop: 'stopped',
  switch: 'switched',
  'take down': 'took down',
  withdraw: 'withdrew',
  write: 'wrote',
} as const

export type Verb = keyof typeof PAST

export const PREVIEW_NOTICE = 'preview: nothing was changed'

/** Such as `added`, or `would add` in a preview. */
export function did({ preview }: Pick<Context, 'preview'>, verb: Verb): string {
  return preview ? `would ${verb}` : PAST[verb]
}

/** Such as `rate 10/m → 20/m` for each field that differs. */
export function differences(
  before: Readonly<Record<string, string>>,
  after: Readonly<Record<string, string>>,
): string[] {
  return Object.keys({ ...before, ...after })
    .filter(name => before[name] !== after[name])
    .map(name => `${name} ${before[name] ?? 'none'} → ${after[name] ?? 'none'}`)
}

export interface Report {
  /** one line for each change */
  readonly summary: readonly string[]
  /** printed in place of `summary`, if a change takes several lines */
  readonly lines?: readonly string[]
  /** for `--json`, which adds `summary` and `preview` */
  readonly json?: object
  /** What scripts read, such as a secret; may be empty. It has stdout for itself, and the summary goes to stderr. */
  readonly data?: string
}

export function reportChange(
  context: Context,
  { summary, lines = summary, json, data }: Report,
): void {
  const { preview, stdout, stderr, contextName } = context
  const text = joinLines([...lines, ...(preview ? [PREVIEW_NOTICE] : [])])
  if (context.json || preview || data === undefined) {
    printResult(
      context,
      { ...json, summary, preview, ...(contextName && { context: contextName }) },
      text,
    )
    return
  }
  stderr.write(`${text}\n`)
  if (data !== '') stdout.write(`${data}\n`)
}

/** A write waits at most this long for the state that it replaces, ms. */
const STATE_BEFORE_MS = 1500

/**
 * Reads what a write is about to replace. Undefined if that fails: the write then goes ahead and reports less. A
 * preview has nothing else to go by, so it fails.
 */
export async function stateBefore<State>(
  context: Context,
  read: (context: Context) => Promise<State>,
): Promise<State | undefined> {
  if (context.preview) return read(context)
  const timeoutMs = Math.min(context.client.timeoutMs, STATE_BEFORE_MS)
  try {
    return await read({ ...context, client: context.client.with({ timeoutMs }) })
  } catch (error) {
    if (error instanceof CommandError) return undefined
    throw error
  }
}
