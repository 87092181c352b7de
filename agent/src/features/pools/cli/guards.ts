/** Keeps a command from taking the last working servers out of a pool by a slip. */
import { setTimeout as pause } from 'node:timers/promises'
import { askIfStrict, YES_OPTION, type YesOption } from '../../../cli/ask.ts'
import { firstLines } from '../../../cli/changes.ts'
import { answerError, jsonRequest, parseBody } from '../../../cli/client.ts'
import type { Command } from '../../../cli/command.ts'
import { failure } from '../../../cli/command-error.ts'
import { type Context, secondsOption } from '../../../cli/context.ts'
import { probeServers, type ServerProbe } from '../probe.ts'
import { type Check, type Pool, PROBE_PATH } from '../schema.ts'

const WAIT_MS = 10_000
const PAUSE_MS = 250

export interface GuardOptions extends YesOption {
  readonly force?: boolean
  /** ms */
  readonly wait?: number
  /** A new server that does not answer refuses the change in any mode. */
  readonly needsAll?: boolean
}

interface PoolChange {
  readonly id: string
  readonly before: Pool
  readonly after: Pool
}

export function withGuardOptions(command: Command): Command {
  const wait = 'how long working servers stay while the new ones do not answer'
  return command
    .addOption(secondsOption('--wait <seconds>', wait, WAIT_MS))
    .option('--force', 'replace the servers even if the new ones do not answer or have no address')
    .option(...YES_OPTION)
}

/**
 * Returns when the new servers answer, or at once if no server that answers is replaced. If only some answer in
 * time, the pool still works, so that is a warning.
 * @throws CommandError
 */
export async function awaitAnswers(
  context: Context,
  change: PoolChange,
  options: GuardOptions,
): Promise<void> {
  const { id, before, after } = change
  const leaving = upOnlyIn(before, after)
  const coming = upOnlyIn(after, before)
  if (options.force || !isServing(before) || leaving.length === 0) return
  if (coming.length === 0) return guardRest(context, change, options)
  const waitMs = context.preview ? 0 : (options.wait ?? WAIT_MS)
  const end = performance.now() + waitMs
  const silentOf = async (servers: readonly string[]): Promise<ServerProbe[]> =>
    (await probe(context, servers, after)).filter(({ passed }) => !passed)
  let silent = await silentOf(coming)
  if (silent.length === 0 || !(await worksAny(context, leaving, before))) return
  if (waitMs > 0 && !context.json) {
    context.stderr.write(`waiting up to ${waitMs / 1000} s for ${listOf(silent)}\n`)
  }
  while (performance.now() < end) {
    await pause(PAUSE_MS)
    silent = await silentOf(silent.map(({ address }) => address))
    if (silent.length === 0) return
  }
  const others = upOf(after).filter(name => silent.every(({ address }) => address !== name))
  const stillWorks =
    others.length > 0 && (await probe(context, others, after)).some(({ passed }) => passed)
  if (stillWorks && !options.needsAll) {
    const warning = `new servers of the pool ${id} do not answer: ${listOf(silent)}`
    return context.checks.warnOrRefuse([warning], '--force')
  }
  throw failure(
    `nothing was changed: the pool ${id} keeps ${upOf(before).join(', ')}, because new servers do not answer: ${listOf(silent)}. Correct them, wait longer with --wait, or add --force`,
  )
}

/** Warns, and in strict mode asks a terminal, if the servers that stay could not serve. */
export async function guardRest(
  context: Context,
  { id, before, after }: PoolChange,
  options: YesOption,
): Promise<void> {
  const leaving = upOnlyIn(before, after)
  const staying = upOf(after)
  const isAtStake = isServing(before) && leaving.length > 0
  let warning = `no server of ${id} is up, so gateways answer 503`
  if (staying.length > 0) {
    if (!isAtStake) return
    const results = await probe(context, staying, after)
    if (results.some(({ passed }) => passed) || !(await worksAny(context, leaving, before))) return
    warning = `no server that stays in ${id} answers: ${listOf(results)}`
  }
  context.checks.warn([warning])
  if (isAtStake) await askIfStrict(context, 'Go on?', options)
}

/** If all servers fail their checks, all get requests. So one that accepts a connection may still be working. */
async function worksAny(context: Context, servers: string[], pool: Pool): Promise<boolean> {
  const passes = async (names: string[], check?: Check): Promise<boolean> =>
    (await probe(context, names, { check, group: pool.group })).some(({ passed }) => passed)
  if (await passes(servers, pool.check)) return true
  return pool.check !== undefined && !(await passes(upOf(pool), pool.check)) && passes(servers)
}

/**
 * This host asks if the agent is of 1.1.0, if the token is no admin's, and in a preview, unless only a group reaches the servers.
 */
export async function probe(
  context: Context,
  servers: readonly string[],
  { check, group }: Pick<Pool, 'check' | 'group'>,
): Promise<readonly ServerProbe[]> {
  if (context.preview && group === undefined) return probeServers(servers, check)
  const request = jsonRequest('POST', PROBE_PATH, { servers, check, group })
  const answer = await context.client
    .with({ mayWrite: true })
    .send({ ...request, repeatable: true })
  if (answer.status === 404 || answer.status === 403) return probeServers(servers, check)
  if (answer.status !== 200) throw answerError(answer)
  return parseBody<{ servers: ServerProbe[] }>(answer).servers
}

function isServing({ off, dryRun }: Pool): boolean {
  return !off && !dryRun
}

function upOf({ servers }: Pool): string[] {
  return servers.filter(({ state }) => state === 'up').map(({ address }) => address)
}

function upOnlyIn(pool: Pool, other: Pool): string[] {
  const others = new Set(upOf(other))
  return upOf(pool).filter(address => !others.has(address))
}

function listOf(results: readonly ServerProbe[]): string {
  return firstLines(results.map(({ address, detail }) => `${address} (${detail})`)).join(', ')
}
