/**
 * Defines the commands for a cluster that has lost its majority, typically one of two hosts.
 * `takeover` lets the surviving voter continue alone, and `rejoin` brings a removed host back.
 */

import { askTerminal, YES_OPTION, type YesOption } from '../../cli/ask.ts'
import { did, reportChange } from '../../cli/changes.ts'
import { jsonRequest, parseBody } from '../../cli/client.ts'
import type { Command } from '../../cli/command.ts'
import { usageError } from '../../cli/command-error.ts'
import { type Context, secondsOption } from '../../cli/context.ts'
import { withPlaceOptions } from '../../host/commands.ts'
import { DEFAULT_WAIT_MS } from '../../host/set-up.ts'
import { countOf } from '../../lib/pure/format.ts'
import { parseAddress, withCommandErrors } from '../join/commands.ts'
import { TAKEOVER_PATH, type TakeoverPlan } from './api-types.ts'
import { rejoin } from './rejoin-command.ts'
import { rejoinAdvice } from './words.ts'

export function addTakeoverCommands(program: Command): void {
  program
    .command('takeover')
    .description(
      'make this voter a cluster of its own after the others are lost, and say what may be lost',
    )
    .option('--force', 'even though another voter has taken over, whose data is then given up')
    .option(...YES_OPTION)
    .examples('sudo raft-nginx takeover --preview', 'sudo raft-nginx takeover')
    .writes(takeover)

  const command = program
    .command('rejoin')
    .description(
      'after a takeover has removed this node, or it has gone back in time: set its data aside and join again, while nginx goes on serving; --token is a join token',
    )
    .argument('<member>', 'HOST[:PORT] of a voter of the cluster that goes on', parseAddress)
    .option('--config <file>', 'of an agent that you stop and start yourself')
    .addOption(
      secondsOption('--wait <seconds>', 'how long to wait until it is ready', DEFAULT_WAIT_MS),
    )
    // The command always acts on this host, and never on a remote cluster.
    .onThisHost()
    // `withCommandErrors` converts any error that `rejoin` throws into a `CommandError` with an exit status.
    .writes(withCommandErrors(rejoin))
  // Add `--root` and `--nginx`, which say where this host's files are.
  withPlaceOptions(command).examples('sudo raft-nginx rejoin 10.0.0.1 --token rn2.AABr…')
}

// Implements `raft-nginx takeover`, which makes this voter a cluster of its own after the other
// voters are lost. The command gets a plan from the agent, shows what may be lost, asks the user,
// and then lets the agent carry the plan out.

interface Options extends YesOption {
  readonly force?: boolean
}

/**
 * The minimum timeout of the requests. It is long, because the agent first waits for members that
 * do not respond, and then for its own election.
 */
const ANSWER_MS_MIN = 20_000

async function takeover(context: Context, options: Options): Promise<void> {
  const { force = false } = options
  // `installed` is the configuration of the agent on this host, if the command goes to that agent.
  if (context.installed === null && context.client.endpoints.length > 1) {
    throw usageError(
      "a takeover acts on one node: run this on the surviving host, or give only that host's agent as --endpoint",
    )
  }

  const timeoutMs = Math.max(context.client.timeoutMs, ANSWER_MS_MIN)
  const client = context.client.with({ timeoutMs, endpoints: context.client.endpoints.slice(0, 1) })
  let plan = await client.get<TakeoverPlan>(`${TAKEOVER_PATH}${force ? '?force' : ''}`)
  // `changed` is false if this node has already taken over.
  if (plan.changed && !context.preview) {
    const preview = takeoverSummaryLines({ preview: true }, plan).join('\n')
    if (!options.yes) await askTerminal(context, `${preview}\nLet ${plan.node} take over?`)
    const request = jsonRequest('POST', TAKEOVER_PATH, { node: plan.node, force })
    const done = parseBody<TakeoverPlan>(await client.expect({ ...request, repeatable: true }))
    // If a response was lost, the repeated request finds the takeover done and returns `changed:
    // false`. In that case, report the plan that was fetched above.
    if (done.changed) plan = done
  }
  reportChange(context, { summary: takeoverSummaryLines(context, plan), json: plan })
}

/**
 * Returns the lines that describe a takeover: who is removed, what may be lost, and what to do
 * next.
 */
function takeoverSummaryLines(context: Pick<Context, 'preview'>, plan: TakeoverPlan): string[] {
  // `voters` and `dropped` are the voters and the non-voting members that are removed, and `kept`
  // are the members that stay. `undecided` counts the writes that were not known to be committed.
  const { node, voters, dropped, kept, undecided } = plan
  const [firstLost = ''] = voters
  const lostVoters = voters.join(', ')
  const droppedMembers = dropped.join(', ')
  const verb = plan.changed ? did(context, 'remove') : 'removed'
  return [
    plan.changed
      ? `${verb} ${lostVoters}, leaving ${node} as the only voter`
      : `unchanged: ${node} has taken over already, and is the only voter. That removed ${lostVoters}`,
    possibleLossText(plan),
    undecided > 0 &&
      `taking effect: ${countOf(undecided, 'write')} whose outcome was unknown to the client`,
    kept.length > 0 && `following ${node}: ${kept.join(', ')}`,
    dropped.length > 0 &&
      `${verb} ${droppedMembers} too, which may have data that ${node} lacks, and must rejoin`,
    `Do not take over on ${lostVoters} too. A host that is only cut off goes on serving its sites, with old rules.`,
    voters.length > 1 &&
      `If ${lostVoters} are only cut off, they may still take writes, as a second cluster, until they reach ${node}.`,
    `When ${firstLost} is back, ${rejoinAdvice(firstLost, plan)}.`,
  ].filter(line => line !== false)
}

/**
 * Says which writes may be lost. `supersededBy` names another voter that has taken over before, and
 * `isComplete` says that this node has every acknowledged write.
 */
function possibleLossText(plan: TakeoverPlan): string {
  const { node, voters, lastIndex, isComplete, supersededBy } = plan
  if (supersededBy !== null) return `LOST: all that was written since ${supersededBy} took over`
  const lost = voters.join(', ')
  return isComplete
    ? `may be lost: writes that only ${lost} has. None of them was acknowledged, unless ${lost} has taken over too`
    : `MAY BE LOST: writes that only ${lost} got, also acknowledged ones. The last log entry of ${node} is ${lastIndex}`
}
