/**
 * The command `raft-nginx rules compile`. It makes each gateway write the newest rules into nginx's
 * configuration and reload nginx, and prints one line for each gateway. It handles one gateway
 * after another, so that two never reload at the same moment.
 *
 * A gateway's report is in its field `rules`, which is null if the gateway gave no report. In the
 * report, `compiled` is the log index of the rules in the files that nginx runs. `hasCompiled`
 * tests whether nginx runs files with the rules of a given log index.
 */

import { PREVIEW_NOTICE } from '../../../../cli/changes.ts'
import { jsonRequest, parseBody } from '../../../../cli/client.ts'
import type { Command } from '../../../../cli/command.ts'
import { CommandError, EXIT, failure } from '../../../../cli/command-error.ts'
import { type Context, printResult, secondsOption } from '../../../../cli/context.ts'
import type { GatewayReport } from '../../../../types/gateways/rules-status.ts'
import {
  COMPILE_MS_DEFAULT,
  COMPILE_MS_MAX,
  COMPILE_PATH,
  type FleetRules,
  GATEWAYS_PATH,
  type MemberRules,
  WITH_EDGES_PATH,
} from '../../../model/gateways/report.ts'
import { allGateways, hasCompiled, hasReason, obstacleOf } from '../../../model/gateways/state.ts'

interface Outcome extends MemberRules {
  /**
   * `skipped` means that the member is not a gateway. In a preview, `compiled` means that the
   * command would ask the gateway to compile.
   */
  readonly result: 'compiled' | 'unchanged' | 'skipped' | 'failed'
  /** The line that the command prints for this gateway. */
  readonly line: string
}

interface Goal {
  /** The log index of the rules that each gateway must run afterwards. */
  readonly index: number
  /** Timeout for each gateway, in ms. */
  readonly wait: number
}

const NO_NGINX = 'it has no nginx; if it should have one, set server.socket and restart its agent'
const EDIT_NOT_LOADED =
  'nginx has not loaded an edit of its files: try a longer --wait, or reload nginx yourself'

/** @param parent the command `rules` */
export function addCompileCommand(parent: Command): void {
  parent
    .command('compile')
    .description(
      'compile the rules now, reload one gateway after another, and wait until all run the result',
    )
    .argument('[node...]', 'only these members or edges (default: all members)')
    .addOption(
      secondsOption(
        '--wait <seconds>',
        'longest wait for each gateway',
        COMPILE_MS_DEFAULT,
        COMPILE_MS_MAX,
      ),
    )
    .addHelpText(
      'after',
      '\nThis also loads your own edits of the files of nginx.\nThe exit status is 3 unless every gateway runs the result.',
    )
    .examples('raft-nginx rules compile', 'raft-nginx rules compile node1 --preview')
    .writes(compile)
}

async function compile(
  context: Context,
  nodes: readonly string[],
  { wait }: Pick<Goal, 'wait'>,
): Promise<void> {
  const fleet = await context.client.get<FleetRules>(
    nodes.length > 0 ? WITH_EDGES_PATH : GATEWAYS_PATH,
  )
  const { index } = fleet
  const outcomes: Outcome[] = []
  for (const member of chosenGateways(fleet, nodes)) {
    const outcome = await compileOne(context, member, { index, wait })
    outcomes.push(outcome)
    if (!context.json) context.stdout.write(`${outcome.line}\n`)
  }

  const { json, preview } = context
  const summary = outcomes.map(({ line }) => line)
  const results = outcomes.map(({ line: _, ...rest }) => rest)
  if (json || preview)
    printResult(context, { index, gateways: results, summary, preview }, PREVIEW_NOTICE)
  if (fleet.hasEdges && nodes.length === 0 && !json)
    context.stderr.write('note: edges reload by themselves; name one to make it compile now\n')
  throwUnlessAllCompiled(outcomes, { preview, areNamed: nodes.length > 0 })
}

/** Returns the gateways that the user has named, or all members if the user has named none. */
function chosenGateways(fleet: FleetRules, nodes: readonly string[]): readonly MemberRules[] {
  if (nodes.length === 0) return fleet.gateways
  return [...new Set(nodes)].map(name => {
    const found = allGateways(fleet).find(gateway => gateway.nodes.includes(name))
    if (found === undefined) throw failure(`there is no member ${name}; see "raft-nginx members"`)
    const { nodes: _, ...report } = found
    return { node: name, ...report }
  })
}

/** Compiles on one gateway. `before` is its report from the start of the command. */
async function compileOne(context: Context, before: MemberRules, goal: Goal): Promise<Outcome> {
  const { node, rules } = before
  const outcome = (member: MemberRules, result: Outcome['result'], text: string): Outcome => ({
    ...member,
    result,
    line: `${node}: ${text}`,
  })
  if (rules === null) return outcome(before, 'failed', `failed: ${before.failure}`)
  if (!rules.hasNginx) return outcome(before, 'skipped', `skipped: ${NO_NGINX}`)
  if (context.preview) return outcome(before, ...previewOutcome(rules, goal.index))

  // The request is sent even to a gateway that is up to date. The compiler then reads nginx's
  // configuration again, and notices edits of the operator's files.
  const after = await requestCompile(context, node, goal)
  if (after.rules === null) return outcome(after, 'failed', `failed: ${after.failure}`)

  // `obstacleOf` returns the problem that the report names, or an empty text. A pending reload is no
  // obstacle: the wait was too short for it.
  const isPending = hasReason(after.rules, 'reload-pending')
  const obstacle = isPending ? after.rules.problem : obstacleOf(after.rules)
  if (!hasCompiled(after.rules, goal.index)) {
    const cause = obstacle || `not done in ${goal.wait / 1000} s: try a longer --wait`
    return outcome(after, 'failed', `failed: ${cause}`)
  }

  // A new `loadedAt` shows a reload. An edge does not report `loadedAt`, so an edge counts as not
  // reloaded.
  const { compiled, loadedAt, hasEdit } = after.rules
  const isReloaded = loadedAt !== (rules.loadedAt ?? loadedAt)
  if (hasReason(after.rules, 'config-invalid', 'reload-failed') || (hasEdit && !isReloaded))
    return outcome(after, 'failed', `failed: ${obstacle || EDIT_NOT_LOADED}`)

  if (!hasCompiled(rules, goal.index) || compiled !== rules.compiled)
    return outcome(after, 'compiled', `compiled: runs index ${compiled}`)

  // The rules were already compiled, but nginx may have reloaded because the operator has edited
  // its files.
  return isReloaded
    ? outcome(after, 'compiled', `reloaded: runs index ${compiled}, and the present files of nginx`)
    : outcome(after, 'unchanged', `unchanged: runs index ${compiled}`)
}

/** Returns the result and the text that `--preview` predicts from a gateway's report. */
function previewOutcome(rules: GatewayReport, index: number): [Outcome['result'], string] {
  if (hasReason(rules, 'config-invalid')) return ['failed', `would fail: ${obstacleOf(rules)}`]
  if (hasCompiled(rules, index)) {
    // `hasEdit` is true if the operator has edited nginx's files since nginx last loaded them.
    return rules.hasEdit
      ? ['compiled', 'would reload nginx, to load an edit of its files']
      : ['unchanged', `unchanged: runs index ${rules.compiled}`]
  }
  if (rules.compiler === 'absent') return ['failed', `would fail: ${obstacleOf(rules)}`]
  const note = rules.problem === '' ? '' : `; it may fail: ${rules.problem}`
  return [
    'compiled',
    `would compile and reload: index ${rules.compiled ?? 'none'} → ${index}${note}`,
  ]
}

async function requestCompile(
  { client }: Context,
  node: string,
  { index, wait }: Goal,
): Promise<MemberRules> {
  const request = jsonRequest('POST', COMPILE_PATH, { node, index, timeoutMs: Math.ceil(wait) })
  const slowClient = client.with({ timeoutMs: client.timeoutMs + wait })
  // `repeatable` lets the client send the request again if the response is lost.
  return parseBody<MemberRules>(await slowClient.expect({ ...request, repeatable: true }))
}

/**
 * Ends the command with an error unless every gateway runs the rules.
 * @param areNamed true if the user named the members, in which case each must be a gateway
 */
function throwUnlessAllCompiled(
  outcomes: readonly Outcome[],
  { preview, areNamed }: { readonly preview: boolean; readonly areNamed: boolean },
): void {
  const gateways = outcomes.filter(({ result }) => areNamed || result !== 'skipped')
  if (gateways.length === 0) throw failure('no member has an nginx, so there is nothing to compile')
  const notCompiled = gateways.filter(({ result }) => result === 'failed' || result === 'skipped')
  if (notCompiled.length === 0) return
  const names = notCompiled.map(({ node }) => node).join(', ')
  const message = `the rules ${preview ? 'would not be' : 'are not'} compiled on ${names}`
  // `EXIT.unsettled` is the exit status 3, which the help text mentions.
  throw new CommandError(EXIT.unsettled, message, null)
}
