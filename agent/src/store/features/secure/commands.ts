/**
 * Defines `raft-nginx secure`, `secure list`, `secure close` and `secure open`. They show, close
 * and reopen the insecure legacy permissions ("openings" in the API): things that an earlier
 * release allowed, and that stay allowed until an operator closes them. A change is stored once for
 * the whole cluster, and the command waits until the members have applied it.
 */

import { did, reportChange } from '../../../cli/changes.ts'
import { jsonRequest } from '../../../cli/client.ts'
import type { Command } from '../../../cli/command.ts'
import { CommandError, EXIT, failure } from '../../../cli/command-error.ts'
import { type Context, formatTable, printResult } from '../../../cli/context.ts'
import { OPENING_NAMES } from '../../../framework/platform/openings.ts'
import { waitFor } from '../../../framework/platform/wait.ts'
import { TOO_OLD_FOR } from '../../../shared/model/upgrade-messages.ts'
import {
  type ClusterOpenings,
  type MemberOpenings,
  OPENINGS_PATH,
  type OpeningProblem,
  type OwnOpenings,
} from './api-types.ts'

export type { OwnOpenings }

const POLL_MS = 100
const NAME_HELP = 'as in "secure list"'

const EPILOGUE = `
Programs written for an earlier release may rely on a legacy permission, but
an intruder could use it too. "status" names those that are open. "init --secure"
starts a cluster with all of them closed.

Exit status 0 means that the change is active on every member that answers. The
others are named; they follow when they have caught up.`

export function addSecureCommands(program: Command): void {
  const secure = program
    .command('secure')
    .description('close all insecure legacy permissions, for the whole cluster')
    .examples(
      'sudo raft-nginx secure --preview     what would stop working',
      'sudo raft-nginx secure',
    )
    .addHelpText('after', EPILOGUE)
    .writes(context => change(context, true, null))
  secure
    .command('list')
    .description('list the legacy permissions, and what each one allows')
    .reads(list)
  secure
    .command('close')
    .description('close only these legacy permissions')
    .argument('<name...>', NAME_HELP)
    .suggests(OPENING_NAMES)
    .writes((context, names: string[]) => change(context, true, names))
  secure
    .command('open')
    .description('reopen these legacy permissions, for a program that needs them')
    .argument('<name...>', NAME_HELP)
    .suggests(OPENING_NAMES)
    .writes((context, names: string[]) => change(context, false, names))
}

/** Returns the problems that these members report. A problem of several members is listed once. */
function problemsOf(
  members: readonly (Partial<OwnOpenings> | null | undefined)[],
): OpeningProblem[] {
  const all = members.flatMap(member => member?.problems ?? [])
  return [...new Map(all.map(problem => [problem.name, problem])).values()]
}

/**
 * Formats the problems. Problems with the same remedy are grouped, and the remedy is printed once
 * below them.
 */
export function problemsText(problems: readonly OpeningProblem[]): string[] {
  return [...new Set(problems.map(({ remedy }) => remedy))].flatMap(remedy => [
    ...problems
      .filter(problem => problem.remedy === remedy)
      .map(({ name, risk }) => `problem: the legacy permission ${name} is open. ${risk}`),
    `  ${remedy}`,
  ])
}

async function fetchOpenings({ client }: Context): Promise<ClusterOpenings> {
  return client.get<ClusterOpenings>(OPENINGS_PATH).catch(error => {
    if (!(error instanceof CommandError) || error.status !== 404) throw error
    throw failure(TOO_OLD_FOR.clusterCommand)
  })
}

async function list(context: Context): Promise<void> {
  const cluster = await fetchOpenings(context)
  const rows = cluster.openings.map(({ name, closed, applies, risk }) => {
    const open = applies ? 'OPEN' : 'open, without effect'
    return [name, closed ? 'closed' : open, risk]
  })
  const table = formatTable([['permission', 'state', 'while it is open'], ...rows])
  printResult(
    context,
    cluster,
    [table, ...problemsText(unclosableProblems(cluster)), ...notesOf(cluster)].join('\n'),
  )
}

/**
 * Closes or opens legacy permissions, and reports on which members the change is active.
 * @param closed true closes the permissions, and false opens them
 * @param requestedNames the names of the legacy permissions, or null for all
 */
async function change(
  context: Context,
  closed: boolean,
  requestedNames: readonly string[] | null,
): Promise<void> {
  const before = await fetchOpenings(context)
  const known = before.openings.map(({ name }) => name)
  const names = requestedNames ?? known
  const unknown = names.find(name => !known.includes(name))
  if (unknown !== undefined)
    throw failure(
      `there is no legacy permission ${JSON.stringify(unknown)}; the known ones are: ${known.join(', ')}`,
    )
  // The obstacle is the reason why this caller cannot change the permissions now.
  if (before.obstacle !== null) throw failure(before.obstacle)

  const changing = before.openings.filter(
    opening => names.includes(opening.name) && opening.closed !== closed,
  )
  // `applies` says whether the permission affects any member, and `instead` says what stops working
  // once it is closed. `did` returns "closed", or "would close" in a preview.
  const lines = changing.map(({ name, applies, instead, risk }) => {
    const effect = applies ? instead : 'Nothing uses it at present.'
    return `${did(context, closed ? 'close' : 'open')} ${name}. ${closed ? effect : risk}`
  })
  if (lines.length === 0)
    lines.push(`unchanged: ${closed ? 'closed' : 'open'} already: ${names.join(', ')}`)
  const changed = changing.map(({ name }) => name)

  if (context.preview)
    return reportChange(context, { summary: [...lines, ...notesOf(before)], json: { changed } })

  const request = jsonRequest('PUT', OPENINGS_PATH, { closed, names })
  await context.client.expect({ ...request, repeatable: true })
  // A member is behind if it has responded, but does not have the new state yet.
  const isBehind = ({ openings }: MemberOpenings): boolean =>
    openings !== null && names.some(name => openings.closed.includes(name) !== closed)
  const after = await awaitMembers(context, isBehind)

  const idsOf = (test: typeof isBehind) => after.members.filter(test).map(({ id }) => id)
  // `inForce` is the name in the JSON output for the members on which the change is active.
  const inForce = idsOf(member => member.openings !== null && !isBehind(member))
  const behind = idsOf(isBehind)
  const silent = idsOf(({ openings }) => openings === null)
  const summary = [
    ...lines,
    `active on: ${inForce.join(', ') || 'no member yet'}`,
    ...after.members
      .filter(({ id }) => silent.includes(id))
      .map(
        ({ id, failure }) =>
          `${id} does not answer (${failure}); it gets the change when it is back`,
      ),
    ...(closed ? notesOf(after) : []),
  ]
  reportChange(context, { summary, json: { changed, inForce, behind, silent } })

  // The command fails if a member is behind. `raft-nginx secure` without names also fails if a
  // problem remains that it cannot close.
  const unfinished = [
    ...behind.map(
      id => `stored, but not active on ${id}, which is behind: see "raft-nginx status"`,
    ),
    ...problemsText(requestedNames === null ? unclosableProblems(after) : []),
  ]
  if (unfinished.length > 0) throw new CommandError(EXIT.unsettled, unfinished.join('\n'), null)
}

/** Polls the cluster until no member is behind, or the time is up. */
async function awaitMembers(
  context: Context,
  isBehind: (member: MemberOpenings) => boolean,
): Promise<ClusterOpenings> {
  const read = () => fetchOpenings(context)
  return waitFor({
    first: await read(),
    read,
    // `waitMs` is evaluated again for each response. Returning 0 ends the wait once no member is
    // behind.
    waitMs: ({ members }) => (members.some(isBehind) ? context.client.timeoutMs : 0),
    pollMs: POLL_MS,
  })
}

/** Returns the problems that no command can close, such as the setting `peer_insecure`. */
function unclosableProblems({ members, openings }: ClusterOpenings): OpeningProblem[] {
  return problemsOf(members.map(member => member.openings)).filter(problem =>
    openings.every(({ name }) => name !== problem.name),
  )
}

/** Formats the notes, which name the risks that remain even when all permissions are closed. */
function notesOf({ notes }: ClusterOpenings): string[] {
  return notes.map(note => `note: ${note}`)
}
