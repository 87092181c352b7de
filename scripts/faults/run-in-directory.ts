import { mkdtempSync, realpathSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { messageOf } from '../../agent/src/lib/pure/error-message.ts'
import { leftOf } from './left.ts'
import { Lifetime } from './lifetime.ts'

/** Resources of one fault run. */
export interface RunResources {
  readonly directory: string
  readonly lifetime: Lifetime
}

/** Collects the failures of a run. */
interface FailureLog {
  readonly violationCount: number
  violation(text: string): void
}

/** The end of a run. */
export interface Ended<Kind extends FailureLog> {
  readonly log: Kind
  readonly seconds: number
  /** directory with data and logs; null if it was deleted because no check failed */
  readonly directory: string | null
}

/**
 * Calls `run` in a new temporary directory and cleans up. Errors, and processes that cannot be
 * stopped, count as failures. The directory is kept if there are failures.
 * @throws Error if the run was interrupted and there is nothing to keep
 */
export async function runInDirectory<Kind extends FailureLog>(
  { signal, keep }: { readonly signal: AbortSignal | null; readonly keep: boolean },
  open: (resources: RunResources) => Kind,
  run: (resources: RunResources, log: Kind) => Promise<void>,
): Promise<Ended<Kind>> {
  const begin = performance.now()
  const resources = {
    directory: realpathSync(mkdtempSync(join(tmpdir(), 'faults-'))),
    lifetime: new Lifetime(),
  }
  const log = open(resources)
  try {
    await run(resources, log)
  } catch (error) {
    if (signal?.aborted !== true) log.violation(messageOf(error))
  } finally {
    await resources.lifetime.end()
    for (const text of await leftOf(resources.directory)) log.violation(text)
  }
  const kept = keep || log.violationCount > 0
  if (!kept) rmSync(resources.directory, { recursive: true, force: true })
  if (!kept) signal?.throwIfAborted()
  const seconds = Math.round((performance.now() - begin) / 1000)
  return { log, seconds, directory: kept ? resources.directory : null }
}
