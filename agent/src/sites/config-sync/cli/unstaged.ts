/**
 * `rollout default staged` covers sites, pools and rules, but not nginx files. A trial push cannot
 * be the default: it needs a second gateway, and a probe that only the operator knows. So the
 * commands that change nginx files say that they do not follow that default.
 */
import type { Command } from 'commander'
import type { Context } from '../../../cli/context.ts'
import { ROLLOUTS_PATH, type RolloutList } from '../../model/stages/api-types.ts'

const WARNINGS = {
  push: 'this push is not staged, although stages are the default: all gateways get it at once. To try a push on one gateway first, add --canary NODE --probe URL',
  rollback:
    'a rollback is not staged, although stages are the default: all gateways get it at once',
} as const

/** Warns if stages are the cluster's default, unless the command has `--no-staged`. */
export async function warnIfStagesAreDefault(
  { client, stderr }: Context,
  command: Command,
  change: keyof typeof WARNINGS,
): Promise<void> {
  if (command.optsWithGlobals<{ staged?: boolean }>().staged === false) return
  // A token for keys alone may not read the rollouts.
  const rollouts = await client.get<RolloutList>(ROLLOUTS_PATH).catch(() => null)
  if (rollouts?.default?.staged) stderr.write(`warning: ${WARNINGS[change]}\n`)
}
