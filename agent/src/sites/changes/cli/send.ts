/**
 * Sends a command's changes of rules to the leader, which makes all of them or none. submit.ts
 * calls this. A small change is one request. A large change is an import: it is uploaded in parts,
 * and the leader stores it after the last part.
 */

import { randomUUID } from 'node:crypto'
import { answerError, jsonRequest, parseBody } from '../../../cli/client.ts'
import { CommandError, EXIT } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { type Finding, GUARD_REFUSED, type GuardRequest } from '../../../types/rules/guards.ts'
import {
  CHANGES_MAX,
  IMPORTS_PATH,
  type ImportProgress,
  type PlannedChange,
  type RuleChange,
  type RulesChanged,
} from '../../model/rules/api-types.ts'
import { explainedError, newPartsIn } from '../upgrade-advice.ts'

/**
 * The maximum number of changes in one request; more are sent as an import. The limit keeps a log
 * entry small, because an agent does nothing else while it applies the entry.
 */
export const SINGLE_REQUEST_CHANGES_MAX = 250
/**
 * No further changes are added to a request once it has reached this size, which is half of the
 * largest body that an agent accepts.
 */
const BATCH_BYTES_MAX = 512 * 1024
/**
 * The maximum number of attempts at an import. An import must start over after an election, because
 * the new leader does not have the parts that were already sent.
 */
const IMPORT_ATTEMPTS = 4

/** The leader's response. */
export interface SendResult {
  /** The numbers of written, removed and unchanged rules. They are missing after a refusal. */
  readonly counts?: RulesChanged
  /** The risks that the leader's safety checks (guards) have found. */
  readonly findings?: readonly Finding[] | undefined
  readonly planned?: readonly PlannedChange[] | undefined
}

/** Whether the changes are too many or too large for one request. */
export function isImport(changes: readonly RuleChange[]): boolean {
  const [first = []] = splitIntoBatches(changes, SINGLE_REQUEST_CHANGES_MAX)
  return first.length < changes.length
}

/**
 * Sends the changes. In a preview the leader only checks them.
 * @param guards the settings for the leader's safety checks. Without them it checks a write only for losses
 */
export async function sendChanges(
  context: Context,
  changes: readonly RuleChange[],
  guards?: GuardRequest,
): Promise<SendResult> {
  if (isImport(changes)) return importWithRetries(context, changes, guards)
  return sendSingleRequest(context, changes, guards)
}

/**
 * Posts a request and returns the response body, or only the findings if a guard refuses the
 * changes.
 */
async function post<Reply>(
  context: Context,
  path: string,
  body: { readonly changes: readonly RuleChange[]; readonly [field: string]: unknown },
): Promise<Reply | { readonly refusal: readonly Finding[] }> {
  const { client, checks, preview, ruleKinds } = context
  // `pathOf` adds the command's `--strict` or `--no-strict` to the path.
  const request = jsonRequest('POST', checks.pathOf(path), body)
  // In a preview the client refuses to send a POST. This POST is allowed, since it writes nothing.
  const sender = preview ? client.with({ mayWrite: true }) : client
  const response = await sender.send({ ...request, repeatable: true })
  if (response.status === 200) return parseBody<Reply>(response)
  const error = answerError(response)
  // If the agent is too old for a field of the changes, `explainedError` says so.
  if (error.code !== GUARD_REFUSED)
    throw await explainedError(context, error, () => newPartsIn(ruleKinds, body.changes))
  return { refusal: parseBody<{ findings: Finding[] }>(response).findings }
}

function warnAndBuildResult(
  { checks }: Context,
  { findings, changes, ...counts }: RulesChanged,
): SendResult {
  checks.warn(counts.warnings)
  return { counts, findings, planned: changes }
}

async function sendSingleRequest(
  context: Context,
  changes: readonly RuleChange[],
  guards?: GuardRequest,
): Promise<SendResult> {
  const path = context.preview ? '/v1/rules/preview' : '/v1/rules'
  const reply = await post<RulesChanged>(context, path, { changes, guards })
  if ('refusal' in reply) return { findings: reply.refusal }
  const { written, removed, unchanged } = reply
  return { ...warnAndBuildResult(context, reply), counts: { written, removed, unchanged } }
}

async function importWithRetries(
  context: Context,
  changes: readonly RuleChange[],
  guards: GuardRequest | undefined,
): Promise<SendResult> {
  const batches = [...splitIntoBatches(changes, CHANGES_MAX)]
  for (let attempt = 1; ; attempt++) {
    try {
      return await sendImport(context, batches, guards)
    } catch (error) {
      const isLost = error instanceof CommandError && error.code === 'IMPORT_LOST'
      if (!isLost || attempt === IMPORT_ATTEMPTS) throw error
    }
  }
}

/** Uploads the batches as the parts of one import, and polls until the leader has the result. */
async function sendImport(
  context: Context,
  batches: readonly (readonly RuleChange[])[],
  guards: GuardRequest | undefined,
): Promise<SendResult> {
  const common = { id: randomUUID(), guards, ...(context.preview && { preview: true }) }
  for (let part = 0; ; part++) {
    const isLast = part >= batches.length - 1
    // After the last batch, each further request has no changes and only asks for the result.
    const body = {
      ...common,
      part: Math.min(part, batches.length),
      changes: batches[part] ?? [],
      isLast,
    }
    const reply = await post<ImportProgress>(context, IMPORTS_PATH, body).catch(error => {
      // `EXIT.unsettled` means that the outcome of the request is unknown.
      if (!(error instanceof CommandError) || error.exitCode !== EXIT.unsettled) throw error
      const consequence = isLast ? 'Either all changes were made, or none.' : 'Nothing was changed.'
      throw new CommandError(
        error.exitCode,
        `${error.message}\n${consequence} Run the command again.`,
        null,
      )
    })
    if ('refusal' in reply) return { findings: reply.refusal }
    if (reply.counts !== undefined) return warnAndBuildResult(context, reply.counts)
  }
}

/** Splits the changes into batches, each ending at `countMax` changes or at `BATCH_BYTES_MAX`. */
function* splitIntoBatches(
  changes: readonly RuleChange[],
  countMax: number,
): Generator<RuleChange[]> {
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
