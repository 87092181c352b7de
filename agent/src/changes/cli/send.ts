/** Sends changes to the leader, which makes all of them or none. */
import { randomUUID } from 'node:crypto'
import { jsonRequest, parseBody } from '../../cli/client.ts'
import { CommandError, EXIT } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import {
  CHANGES_MAX,
  IMPORTS_PATH,
  type ImportProgress,
  type RuleChange,
  type RulesChanged,
} from '../../model/rules/api-types.ts'

/** An agent does nothing else while it applies one log entry, so more changes are an import. */
export const STEP_CHANGES_MAX = 250
/** Half of what an agent accepts. */
const BATCH_BYTES_MAX = 512 * 1024
/** A new leader lacks the parts that the previous one had received. */
const IMPORT_ATTEMPTS = 4

export async function sendChanges(
  context: Context,
  changes: readonly RuleChange[],
): Promise<RulesChanged> {
  const [first = []] = batchesOf(changes, STEP_CHANGES_MAX)
  if (first.length === changes.length) return sendInSteps(context, changes)
  const batches = [...batchesOf(changes, CHANGES_MAX)]
  for (let attempt = 1; ; attempt++) {
    try {
      return await sendImport(context, batches)
    } catch (error) {
      if (!(error instanceof CommandError)) throw error
      if (error.status === 404) break
      if (error.code !== 'IMPORT_LOST' || attempt === IMPORT_ATTEMPTS) throw error
    }
  }
  const note = 'an agent runs a version before 1.2, so the changes take effect in several steps'
  if (!context.json) context.stderr.write(`warning: ${note}\n`)
  return sendInSteps(context, changes)
}

async function post<Reply>(
  { client, checks }: Context,
  path: string,
  body: object,
): Promise<Reply> {
  const request = jsonRequest('POST', checks.pathOf(path), body)
  return parseBody(await client.expect({ ...request, repeatable: true }))
}

async function sendImport(
  context: Context,
  batches: readonly (readonly RuleChange[])[],
): Promise<RulesChanged> {
  const id = randomUUID()
  for (let part = 0; ; part++) {
    const isLast = part >= batches.length - 1
    // After the last part, an empty one asks for the result.
    const body = { id, part: Math.min(part, batches.length), changes: batches[part] ?? [], isLast }
    const { counts } = await post<ImportProgress>(context, IMPORTS_PATH, body).catch(error => {
      if (!(error instanceof CommandError) || error.exitCode !== EXIT.unsettled) throw error
      const rest = isLast ? 'Either all changes were made, or none.' : 'Nothing was changed.'
      throw new CommandError(
        error.exitCode,
        `${error.message}\n${rest} Run the command again.`,
        null,
      )
    })
    if (counts === undefined) continue
    context.checks.warn(counts.warnings)
    return counts
  }
}

async function sendInSteps(
  context: Context,
  changes: readonly RuleChange[],
): Promise<RulesChanged> {
  const sum = { written: 0, removed: 0, unchanged: 0 }
  let done = 0
  for (const batch of batchesOf(changes, STEP_CHANGES_MAX)) {
    const counts = await post<RulesChanged>(context, '/v1/rules', { changes: batch }).catch(
      error => {
        if (done === 0 || !(error instanceof CommandError)) throw error
        const rest = `${done} of ${changes.length} changes were made. Run the command again for the rest.`
        throw new CommandError(EXIT.unsettled, `${error.message}\n${rest}`, null)
      },
    )
    for (const name of ['written', 'removed', 'unchanged'] as const) sum[name] += counts[name]
    context.checks.warn(counts.warnings)
    done += batch.length
  }
  return sum
}

function* batchesOf(changes: readonly RuleChange[], countMax: number): Generator<RuleChange[]> {
  let batch: RuleChange[] = []
  let bytes = 0
  for (const change of changes) {
    batch.push(change)
    bytes += Buffer.byteLength(JSON.stringify(change))
    if (batch.length < countMax && bytes < BATCH_BYTES_MAX) continue
    yield batch
    batch = []
    bytes = 0
  }
  if (batch.length > 0) yield batch
}
