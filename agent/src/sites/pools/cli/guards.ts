/**
 * Chooses how the `pool` and `canary` commands react to the leader's guards (../guards.ts). A guard
 * checks a change before it is committed, for example whether the new backends respond. Each
 * problem has a reason code, and a command gives each code a severity: `off`, `warn`, `confirm` or
 * `refuse`. `--force` overrides a refusal, and `--wait` sets how long a command retries.
 */

import { YES_OPTION } from '../../../cli/ask.ts'
import { answerError, jsonRequest, parseBody } from '../../../cli/client.ts'
import type { Command } from '../../../cli/command.ts'
import type { Context } from '../../../cli/context.ts'
import { secondsOption } from '../../../cli/context.ts'
import { type Severities, severitiesOf } from '../../../types/rules/guards.ts'
import type { GuardSettings } from '../../changes/cli/submit.ts'
import {
  BACKENDS_DOWN,
  LOCAL_BACKENDS_DOWN,
  NEW_BACKENDS_DOWN,
  NO_BACKEND_UP,
  REMAINING_BACKENDS_DOWN,
  REMAINING_LOCAL_BACKENDS_DOWN,
  SOME_BACKENDS_DOWN,
} from '../../model/pools/reasons.ts'
import { poolGuards } from '../guards.ts'
import { type BackendProbe, probeBackends } from '../probe.ts'
import { PROBE_PATH, type SiteCheck } from '../schema.ts'

/** The default of `--wait`. */
const WAIT_MS = 10_000
/** A command waits for new backends while there are findings with these reasons. */
const AWAITED_REASONS = [...NEW_BACKENDS_DOWN, LOCAL_BACKENDS_DOWN]
/** With `--force`, all guards about backends that do not respond are off. */
const FORCE_SEVERITIES = severitiesOf(
  [...AWAITED_REASONS, REMAINING_BACKENDS_DOWN, REMAINING_LOCAL_BACKENDS_DOWN, NO_BACKEND_UP],
  'off',
)

export interface GuardOptions {
  readonly force?: boolean
  /** Timeout in ms. */
  readonly wait?: number
}

export function withGuardOptions(command: Command): Command {
  const wait = 'how long to keep the working backends while the new ones do not answer'
  return command
    .addOption(secondsOption('--wait <seconds>', wait, WAIT_MS))
    .option('--force', 'replace the backends even if the new ones do not answer or have no address')
    .option(...YES_OPTION)
}

/** Returns the guard settings for a command that adds, removes or drains backends. */
export function guardSettingsForEdit(context: Context): GuardSettings {
  const forLocalPreview = poolGuards({
    probe: (backends, check, group) => probe(context, backends, { check, group }),
  })
  return { forLocalPreview }
}

/**
 * Returns the guard settings for a command that replaces backends. For the time of `--wait`, the
 * command retries until the new backends respond. If no new backend responds by then, the change is
 * refused. For sockets and loopback ports it is a loss, which the user can accept.
 * @param extraSeverities additional severities for this command
 */
export function guardSettingsForReplace(
  context: Context,
  options: GuardOptions,
  extraSeverities: Severities = {},
): GuardSettings {
  const common = guardSettingsForEdit(context)
  if (options.force) return { ...common, severities: { ...extraSeverities, ...FORCE_SEVERITIES } }
  return {
    ...common,
    // With `BACKENDS_DOWN`, the pool would have no working backend left. With
    // `SOME_BACKENDS_DOWN`, at least one backend would still work.
    severities: {
      [BACKENDS_DOWN]: 'refuse',
      [SOME_BACKENDS_DOWN]: 'warn',
      ...extraSeverities,
    },
    wait: { reasons: AWAITED_REASONS, ms: options.wait ?? WAIT_MS },
  }
}

/**
 * Asks the agent to check the backends once, because the gateways may reach other networks than this host.
 * In two cases, the command checks the backends from its
 * own host instead:
 * - The token is not an admin's (403).
 * - The command is a preview, and the pool is not limited to a group of gateways.
 */
export async function probe(
  context: Context,
  backends: readonly string[],
  { check, group }: { readonly check?: SiteCheck | undefined; readonly group?: string | undefined },
): Promise<readonly BackendProbe[]> {
  if (context.preview && group === undefined) return probeBackends(backends, check)

  const request = jsonRequest('POST', PROBE_PATH, { servers: backends, check, group })
  // The request is a POST, but changes nothing. `mayWrite` lets even a preview send it, and
  // `repeatable` allows a retry.
  const response = await context.client
    .with({ mayWrite: true })
    .send({ ...request, repeatable: true })
  if (response.status === 403) return probeBackends(backends, check)
  if (response.status !== 200) throw answerError(response)
  return parseBody<{ servers: BackendProbe[] }>(response).servers
}
