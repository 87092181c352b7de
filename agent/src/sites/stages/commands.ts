/**
 * The command `raft-nginx rollout`, with `show`, `list`, `promote`, `abort` and `default`. A
 * rollout is a change that goes out in stages; `EPILOGUE` describes the stages and the exit
 * statuses. `notActiveError` makes the error for the exit status 3.
 */

import { Argument } from 'commander'
import { did, reportChange } from '../../cli/changes.ts'
import { jsonRequest, parseBody } from '../../cli/client.ts'
import type { Command } from '../../cli/command.ts'
import { CommandError, EXIT, failure } from '../../cli/command-error.ts'
import {
  type Context,
  formatTable,
  parseCount,
  parseSeconds,
  printResult,
} from '../../cli/context.ts'
import {
  behindGatewayLines,
  NOT_EVERYWHERE,
  notActiveError,
  reportActiveCount,
} from '../changes/cli/wait.ts'
import { POLICIES } from '../model/gateways/policies.ts'
import {
  ABORT_PATH,
  DEFAULT_PATH,
  isUnderWay,
  PROMOTE_PATH,
  type Rollout,
  STAGE_SECONDS,
} from '../model/stages/api-types.ts'
import { defaultText } from '../model/stages/words.ts'
import {
  awaitCompleted,
  detailText,
  followRollout,
  type ListedRollout,
  NO_AGENT_TEXT,
  readRollouts,
  requireWithdrawn,
  stateText,
} from './cli/follow.ts'

export { addStagingOptions } from './cli/staging.ts'

const EPILOGUE = `
With --staged, a change of sites, pools or rules goes to one gateway, then to a
tenth, then to all. The leader watches each stage for ${STAGE_SECONDS} s, and withdraws the
change if traffic there is worse than at the other gateways.

Such a command, and "rollout status", end with the exit status
  0  the change is on all gateways
  1  it was withdrawn
  3  it is under way, or waits for more traffic or for you; or it was withdrawn,
     but a gateway may still apply it`

export function addRolloutCommands(program: Command): void {
  const parent = program
    .command('rollout')
    .description('watch, promote or abort a change that goes out in stages')
    .examples(
      'raft-nginx apply sites.yaml --staged',
      'raft-nginx site set new.example --to 10.0.0.8:80 --staged --stage-probe http://new.example/',
      'raft-nginx redirect set shop.example/old /new --staged --stage-expect redirects',
      'raft-nginx rollout status',
    )
    .addHelpText('after', EPILOGUE)

  const addCommandWithId = (name: string, description: string, defaultRollout: string): Command =>
    parent
      .command(name)
      .description(description)
      .argument('[id]', `number of the rollout (default: ${defaultRollout})`, parseCount)
  addCommandWithId(
    'show',
    'show its stage, and the traffic at changed and unchanged gateways',
    'the newest',
  )
    .alias('status')
    .option('--wait', 'wait until it has ended, or needs your decision')
    .reads(showRollout)
  parent.command('list').description('list the last rollouts').reads(listRollouts)
  addCommandWithId(
    'promote',
    'move it to the next stage without judging its traffic',
    'the one under way',
  )
    .option('--all', 'to all gateways')
    .writes(promote)
  addCommandWithId('abort', 'withdraw it', 'the one under way').writes(abort)
  parent
    .command('default')
    .description('show or set whether changes go out in stages without --staged')
    .addArgument(new Argument('[mode]', 'how changes go out').choices(['staged', 'at-once']))
    .option('--time <seconds>', 'how long each stage is watched', parseSeconds)
    .examples('raft-nginx rollout default staged --time 120')
    .writes(setDefault)
}

async function showRollout(context: Context, id: number | undefined, options: { wait?: boolean }) {
  const { rollouts, default: clusterDefault } = await readRollouts(context)
  const selected = chosenRollout(rollouts, id) ?? rollouts[0]
  if (selected === undefined)
    return printResult(context, null, `there has been no rollout; ${defaultText(clusterDefault)}`)

  const rollout = options.wait ? await followRollout(context, selected.id) : selected
  printResult(context, rollout, detailText(rollout))

  // The errors below only set the exit status. Their messages are empty, because the output already
  // has the reason.
  if (isUnderWay(rollout)) throw notActiveError('')
  if (rollout.state === 'completed') return
  // `requireWithdrawn` throws the exit status 3 if a gateway may still apply the change.
  await requireWithdrawn(context, rollout, `rollout ${rollout.id} is withdrawn`)
  throw new CommandError(EXIT.failed, '', null)
}

async function listRollouts(context: Context): Promise<void> {
  const all = await readRollouts(context)
  const rows = all.rollouts.map(listed => {
    const { id, startedAt, author, summary } = listed
    return [`${id}`, new Date(startedAt).toISOString(), author, summary, stateText(listed)]
  })
  const table = formatTable([['ID', 'STARTED', 'AUTHOR', 'CHANGE', 'STATE'], ...rows])
  printResult(context, all, `${table}\n${defaultText(all.default)}`)
}

async function promote(
  context: Context,
  requestedId: number | undefined,
  { all }: { all?: boolean },
) {
  const before = await findRollout(context, requestedId)
  const { id, stage, stages } = before
  if (context.preview) {
    // `stage` counts from 1, so `stages[stage]` is the number of gateways in the next stage.
    const gatewayCount = all || stage + 1 >= stages.length ? 'all' : stages[stage]
    return reportChange(context, {
      summary: [`would take rollout ${id} to ${gatewayCount} gateways`],
    })
  }

  const rollout = await post(context, PROMOTE_PATH, { id, stage, all })
  const report = { json: rollout, summary: [`rollout ${id}: ${stateText(rollout)}`] }
  // The field `of` says what the rollout carries: rules, or the nginx files of config sync.
  if (rollout.state !== 'completed' || rollout.of !== 'rules') return reportChange(context, report)

  // The rules are now stored for all gateways. Wait until the gateways have applied them.
  const outcome = await awaitCompleted(context, rollout, POLICIES.promotion)
  reportChange(context, report)
  // The outcome is null if no agent responds. `NOT_EVERYWHERE` begins the error message. In a fleet
  // with edges, `reportActiveCount` prints a count of the gateways instead of their names.
  if (outcome === null) throw notActiveError(NOT_EVERYWHERE, NO_AGENT_TEXT)
  if (outcome.fleet.hasEdges) return reportActiveCount(context, outcome)
  if (outcome.result !== 'active')
    throw notActiveError(NOT_EVERYWHERE, ...behindGatewayLines(outcome.failures))
}

async function abort(context: Context, requestedId: number | undefined): Promise<void> {
  const { id, summary } = await findRollout(context, requestedId)
  if (context.preview)
    return reportChange(context, { summary: [`would withdraw rollout ${id}: ${summary}`] })

  const rollout = await post(context, ABORT_PATH, { id })
  const text = `rollout ${id}: ${stateText(rollout)}`
  await requireWithdrawn(context, rollout, text)
  reportChange(context, { json: rollout, summary: [text] })
}

/** Shows or sets the cluster's default. `time` is the length of a stage, in milliseconds. */
async function setDefault(context: Context, mode: string | undefined, { time }: { time?: number }) {
  const { default: before } = await readRollouts(context)
  if (mode === undefined && time === undefined)
    return printResult(context, before, defaultText(before))

  const staged = mode === undefined ? before.staged : mode === 'staged'
  const after = { staged, seconds: time === undefined ? before.seconds : time / 1000 }
  if (!context.preview)
    await context.client.expect({ ...jsonRequest('PUT', DEFAULT_PATH, after), repeatable: true })
  const verb = did(context, 'set')
  reportChange(context, { json: after, summary: [`${verb} the default: ${defaultText(after)}`] })
}

/**
 * Returns the rollout with this id. Without an id, it returns the rollout that is under way.
 *
 * Normally the leader refuses to promote or abort a rollout that has ended. `--preview` sends no
 * such request to the leader, so this function makes that check for a preview.
 */
async function findRollout(context: Context, id: number | undefined): Promise<ListedRollout> {
  const { rollouts } = await readRollouts(context)
  const found = chosenRollout(rollouts, id)
  if (found && context.preview && !isUnderWay(found))
    throw failure(`rollout ${found.id} is ${stateText(found)}`)
  if (found !== undefined) return found

  const last = rollouts[0] ? `; rollout ${rollouts[0].id} is ${stateText(rollouts[0])}` : ''
  throw failure(`no rollout is under way${last}`)
}

/** Without an id, returns the rollout that is under way, if there is one. */
function chosenRollout(rollouts: readonly ListedRollout[], id: number | undefined) {
  const found = rollouts.find(listed => (id === undefined ? isUnderWay(listed) : listed.id === id))
  if (found !== undefined || id === undefined) return found
  throw failure(`there is no rollout ${id}; "raft-nginx rollout list" shows the recent rollouts`)
}

async function post({ client }: Context, path: string, body: object): Promise<ListedRollout> {
  const response = await client.expect({ ...jsonRequest('POST', path, body), repeatable: true })
  return { ...parseBody<Rollout>(response), progress: null }
}
