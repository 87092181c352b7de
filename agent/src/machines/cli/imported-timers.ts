/** The operator decides whether the timers in the file of `--from` run. Those of a copy would repeat the calls of the original. */
import { askLine, mayAsk } from '../../cli/ask.ts'
import { failure, usageError } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { openSqlite } from '../../lib/os/sqlite-driver.ts'
import { importedTimersText, TIMERS_CHOICE } from '../../sdk/machine/database/timers.ts'

export interface TimerOptions {
  readonly withTimers?: true
  readonly withoutTimers?: true
}

export function checkTimerOptions(
  { withTimers, withoutTimers }: TimerOptions,
  from: string | undefined,
): void {
  if (withTimers && withoutTimers) throw usageError('give either --with-timers or --without-timers')
  if ((withTimers || withoutTimers) && from === undefined)
    throw usageError(`--${withTimers ? 'with' : 'without'}-timers needs --from`)
}

/**
 * Deletes the timers from the copy that is uploaded, unless they are to run.
 * @returns whether it still has any @throws CommandError if nobody has chosen
 */
export async function chooseTimers(
  context: Context,
  copy: string,
  { withTimers, withoutTimers }: TimerOptions,
): Promise<boolean> {
  const db = openSqlite(copy)
  try {
    const timers = importedTimersText(db)
    if (timers === null) return false
    if (withTimers || (!withoutTimers && (await askToRun(context, timers)))) return true
    db.exec('PRAGMA secure_delete = ON; DELETE FROM _raft_timers')
    return false
  } finally {
    db.close()
  }
}

/** Neither response is safe for everybody, so there is no default. */
async function askToRun(context: Context, timers: string): Promise<boolean> {
  const unchosen = `${timers}. ${TIMERS_CHOICE}`
  if (context.preview) {
    context.checks.warn([unchosen])
    return true
  }
  if (!mayAsk(context)) throw failure(unchosen)
  const response = await askLine(context, `${timers}.\nRun them, or drop them? [run/drop]`)
  if (!/^(?:run|drop)$/i.test(response)) throw failure('nothing was changed')
  return response.toLowerCase() === 'run'
}
