/**
 * Implements `cert add --trial`, which tests whether an order would succeed. The cluster runs a
 * whole order, but does not keep the certificate. If the CA is Let's Encrypt, the order goes to its
 * staging environment. This command starts the trial, polls until it ends, and prints the result.
 */

import { reportChange } from '../../../cli/changes.ts'
import { failure, nullIfUnsettled, unsettled, usageError } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { waitFor } from '../../../lib/os/wait.ts'
import type { TrialInfo } from '../api-types.ts'
import { issueRequest, TRIAL_PATH } from '../messages.ts'
import { POLL_MS, postChange, type WaitOptions } from './cluster.ts'
import { parseOrFail } from './preview.ts'

const UNCHANGED = 'No certificate was stored or replaced'

export async function runTrialCommand(
  context: Context,
  request: object,
  options: WaitOptions,
): Promise<void> {
  const names = parseOrFail(issueRequest, request).names?.join(' ')
  if (names === undefined) throw usageError('--trial takes names, not --from-key')
  if (!options.wait) throw usageError('--trial waits for its result: leave out --no-wait')
  if (context.preview) {
    return reportChange(context, { summary: [`would try an order for ${names}`] })
  }

  const first = await postChange<TrialInfo>(context, 'trial', request)
  const path = `${TRIAL_PATH}?name=${encodeURIComponent(first.name)}`
  const progress = await waitFor({
    first,
    read: () => context.client.get<TrialInfo>(path).catch(nullIfUnsettled),
    waitMs: ({ state }) => (state === 'ordering' ? options.within : 0),
    pollMs: POLL_MS,
  })

  // `directory` is the CA's URL. `remembered` lists the names that the CA did not validate again.
  const { state, directory, error, issuer, remembered } = progress
  if (state === 'failed') throw failure(`the trial at ${directory} failed: ${error}\n${UNCHANGED}.`)
  if (state === 'ordering') {
    throw unsettled(
      `the trial at ${directory} has not ended in time; run the command again with a longer --within`,
    )
  }

  const summary = [`the trial for ${names} passed at ${directory} (${issuer}). ${UNCHANGED}`]
  if (remembered.length > 0) {
    summary.push(
      `not validated, because the CA remembers an earlier order: ${remembered.join(' ')}`,
    )
  }
  reportChange(context, { summary, json: progress })
}
