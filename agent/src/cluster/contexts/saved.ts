/**
 * Implements `context add`, `set`, `use`, `remove`, `list` and `show`. A context is a name for a
 * cluster's endpoints, its CA and a token, and is saved in the user's contexts.json. Commands go to
 * the current context by default, and the name `local` means the agent on this host. No command
 * prints a token.
 *
 * The type `Context` is unrelated: it holds the running command's environment and output. A context
 * in the sense of these commands is a `SavedContext`.
 */

import { existsSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { did, reportChange } from '../../cli/changes.ts'
import { answerError } from '../../cli/client.ts'
import type { Command } from '../../cli/command.ts'
import { failure, unsettled, usageError } from '../../cli/command-error.ts'
import { type Context, formatTable, parseList, printResult } from '../../cli/context.ts'
import {
  CONTEXT_NAME,
  changeContexts,
  contextFileOf,
  findContext,
  LOCAL,
  readContexts,
  type SavedContext,
  type SavedContexts,
} from '../../cli/context-file.ts'
import { type Endpoint, fetchAnswer } from '../../cli/endpoint.ts'
import {
  chosenContext,
  endpointsOf,
  givenClusterCa,
  parseToken,
  readToken,
  type TargetOptions,
} from '../../cli/target.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { installationPaths } from '../../platform/settings/installation-paths.ts'
import { looksLikeJoinToken } from '../join/commands.ts'

type Options = TargetOptions & { readonly check: boolean }
/** The values that commander passes to an action after the command's arguments. */
type CommanderArguments = [own: object, command: Command]

const ENDPOINTS_MAX = 32

/** Implements `context add`. Adding the same cluster again under the same name is allowed. */
export async function addContext(
  context: Context,
  name: string,
  ...[, command]: CommanderArguments
): Promise<void> {
  const options = command.optsWithGlobals<Options>()
  const { env } = context
  const { RAFT_NGINX_ENDPOINT = '' } = env
  if (!CONTEXT_NAME.test(name) || name === LOCAL) {
    throw usageError(
      `${JSON.stringify(name)} cannot name a context: use 1 to 64 letters, digits, dots, _ and -, but not "${LOCAL}"`,
    )
  }

  const endpoints = [...(options.endpoint ?? parseList(RAFT_NGINX_ENDPOINT))]
  const newContext = withNormalizedEndpoints({
    name,
    endpoints,
    cluster_ca: givenClusterCa(env, options),
  })

  // Returns the saved context of this name, if any, and fails if it is for another cluster.
  const existingOrRefuse = ({ contexts }: SavedContexts): SavedContext | undefined => {
    const old = contexts.find(candidate => candidate.name === name)
    if (old === undefined || isSameCluster(old, newContext)) return old
    const ca = newContext.cluster_ca ? ` --cluster-ca ${newContext.cluster_ca}` : ''
    throw failure(
      `the context ${name} exists, with other endpoints or another CA. Choose another name or, if it is the same cluster, run: raft-nginx context set ${name} --endpoint '${newContext.endpoints.join()}'${ca}`,
    )
  }

  const old = existingOrRefuse(readContexts(env))
  const token = givenToken(env, options) ?? old?.token ?? (await askToken(context))
  const { checked, notes } = await checkEndpoints({ ...newContext, token }, options)

  // The first context becomes the current one, except on a member. There, commands keep going to
  // the local agent until the operator chooses otherwise. A host is a member if it has an agent's
  // configuration file.
  const mayBeCurrent = !existsSync(installationPaths('').config)
  const { current } = await editContexts(context, saved => {
    existingOrRefuse(saved)
    const isFirst = mayBeCurrent && saved.contexts.length === 0
    return { ...withContext(saved, checked), ...(isFirst && { current: name }) }
  })

  const summary = [
    `${did(context, old ? 'replace' : 'add')} context ${name}, ${token ? 'with its token' : 'without a token'}, in ${contextFileOf(env)}`,
    ...notes,
    current === name
      ? 'it is the current context'
      : `use it with --context ${name}, or run: raft-nginx context use ${name}`,
  ]
  reportChange(context, { summary, json: contextJson(checked, current) })
}

/**
 * Implements `context set`. It reads only the command's flags, so that an environment variable that
 * happens to be set cannot overwrite a part of the context.
 */
export async function setContext(
  context: Context,
  name: string,
  ...[, command]: CommanderArguments
): Promise<void> {
  const options = command.optsWithGlobals<Options>()
  const ca = givenClusterCa({}, options)
  const token = givenToken({}, options)
  const given = {
    ...(options.endpoint && { endpoints: [...options.endpoint] }),
    ...(ca !== null && { cluster_ca: ca }),
    ...(token !== null && { token }),
  }
  const parts = Object.keys(given)
  if (parts.length === 0) throw usageError('give --endpoint, --cluster-ca, --token or --token-file')

  const old = findContext(readContexts(context.env), name)
  const changed = withNormalizedEndpoints({ ...old, ...given })
  const { checked, notes } = await checkEndpoints(changed, options)
  const { current } = await editContexts(context, saved => withContext(saved, checked))
  const summary = [`${did(context, 'set')} ${parts.join(', ')} of context ${name}`, ...notes]
  reportChange(context, { summary, json: contextJson(checked, current) })
}

export async function useContext(context: Context, name: string): Promise<void> {
  await editContexts(context, saved => ({
    ...saved,
    current: name === LOCAL ? null : findContext(saved, name).name,
  }))
  const overriding = ['RAFT_NGINX_CONTEXT', 'RAFT_NGINX_ENDPOINT'].filter(
    variable => context.env[variable],
  )
  const summary = [
    `${did(context, 'switch')} to ${name === LOCAL ? 'the agent on this host' : `context ${name}`}`,
    ...overriding.map(variable => `in this shell, ${variable} overrides that`),
  ]
  reportChange(context, { summary, json: { current: name } })
}

/**
 * Implements `context remove`. If the removed context was the current one, no other context takes
 * its place. Otherwise the next command would go to a cluster that nobody has chosen.
 */
export async function removeContext(context: Context, name: string): Promise<void> {
  const wasCurrent = readContexts(context.env).current === name
  await editContexts(context, saved => {
    const gone = findContext(saved, name)
    const current = saved.current === name ? null : saved.current
    return { current, contexts: saved.contexts.filter(other => other !== gone) }
  })
  const summary = [
    `${did(context, 'remove')} context ${name}; "acl remove" revokes its token`,
    ...(wasCurrent ? ['no context is current: commands go to the agent on this host'] : []),
  ]
  reportChange(context, { summary })
}

export function listContexts(context: Context): void {
  const { contexts, current } = readContexts(context.env)
  const all = contexts.map(saved => contextJson(saved, current))
  const rows = all.map(item => [item.current ? '*' : '', item.name, item.endpoints.join()])
  const text =
    rows.length === 0
      ? 'there are no contexts; see "raft-nginx context --help"'
      : formatTable([['current', 'name', 'endpoints'], ...rows])
  printResult(context, { contexts: all }, text)
  if (current && current !== LOCAL && !all.some(item => item.current))
    throw failure(
      `the current context ${JSON.stringify(current)} does not exist; choose one with "context use"`,
    )
}

export function showContext(
  context: Context,
  name: string | undefined,
  ...[, command]: CommanderArguments
): void {
  const saved = readContexts(context.env)
  const found =
    name === undefined
      ? chosenContext(context.env, command.optsWithGlobals<Options>())
      : findContext(saved, name)
  if (found === null)
    throw failure(
      'no context is in use: commands go to the given endpoints, or to the agent on this host',
    )
  const { RAFT_NGINX_TOKEN } = context.env
  const tokenState = found.token ? 'saved' : 'none'
  const rows = [
    ['name', found.name],
    ['endpoints', found.endpoints.join()],
    ['CA', found.cluster_ca ?? 'the public CAs'],
    ['token', RAFT_NGINX_TOKEN ? `${tokenState}; RAFT_NGINX_TOKEN overrides that` : tokenState],
    ['file', contextFileOf(context.env) ?? ''],
  ]
  printResult(context, contextJson(found, saved.current), formatTable(rows))
}

/**
 * Returns the token from the options or the environment, or null if there is none.
 * @throws CommandError if the token file is empty, for example because the command that should
 * write it has failed
 */
function givenToken(env: Context['env'], options: Options): string | null {
  const token = readToken(env, options)
  if (token !== null || options.tokenFile === undefined) return token
  throw usageError(`the token file ${options.tokenFile} is empty`)
}

/** Returns a context for `--json`, without its token. */
function contextJson(saved: SavedContext, current: SavedContexts['current']) {
  const { name, endpoints, cluster_ca: clusterCa = null, token } = saved
  return { name, current: name === current, endpoints, clusterCa, hasToken: Boolean(token) }
}

/** Edits the file of contexts and returns the new contents. A preview does not write them. */
async function editContexts(
  { env, preview }: Context,
  edit: (saved: SavedContexts) => SavedContexts,
): Promise<SavedContexts> {
  return preview ? edit(readContexts(env)) : changeContexts(env, edit)
}

function withContext(saved: SavedContexts, added: SavedContext): SavedContexts {
  const others = saved.contexts.filter(({ name }) => name !== added.name)
  return { ...saved, contexts: [...others, added].sort((a, b) => a.name.localeCompare(b.name)) }
}

function isSameCluster(a: SavedContext, b: SavedContext): boolean {
  const textOf = (saved: SavedContext) => `${saved.cluster_ca ?? ''} ${saved.endpoints.toSorted()}`
  return textOf(a) === textOf(b)
}

/**
 * Normalizes the endpoints and removes duplicates.
 * @throws CommandError unless the endpoints are valid
 */
function withNormalizedEndpoints(saved: SavedContext): SavedContext {
  const endpoints = [...new Set(endpointsOf(saved, 0).map(({ name }) => name))]
  if (endpoints.length > 0 && endpoints.length <= ENDPOINTS_MAX) return { ...saved, endpoints }
  throw usageError(
    `--endpoint needs 1 to ${ENDPOINTS_MAX} addresses; "sudo raft-nginx context invite" on a member prints the whole command`,
  )
}

/**
 * Sends a test request to each endpoint, unless `--no-check` is given, and moves those that respond
 * to the front.
 * @throws CommandError if none responds, or the token is refused
 */
async function checkEndpoints(
  saved: SavedContext,
  { check, timeout }: Options,
): Promise<{ readonly checked: SavedContext; readonly notes: readonly string[] }> {
  if (looksLikeJoinToken(saved.token ?? ''))
    throw usageError(
      'this is a join token; a context needs a client token from "raft-nginx acl add"',
    )
  if (!check) return { checked: saved, notes: [] }

  const endpoints = endpointsOf({ ...saved, name: null }, timeout)
  const problems = await Promise.all(endpoints.map(endpoint => probeEndpoint(endpoint, timeout)))
  const notes = problems.flatMap((problem, position) =>
    problem ? `${saved.endpoints[position]}: ${problem}` : [],
  )
  const answering = saved.endpoints.filter((_, position) => problems[position] === null)
  if (answering.length === 0) {
    const lines = [...notes, 'Nothing was saved; --no-check saves it anyway.']
    throw unsettled(lines.join('\n'))
  }
  const ordered = [...new Set([...answering, ...saved.endpoints])]
  return { checked: { ...saved, endpoints: ordered }, notes }
}

/**
 * Returns why an endpoint is unusable, or null if it responds. If the context has no token, a 401
 * or 403 is expected, and counts as a response. If it has a token, such a refusal throws.
 */
async function probeEndpoint(endpoint: Endpoint, timeoutMs: number): Promise<string | null> {
  const request = { method: 'GET', path: '/status?brief=1' } as const
  const response = await fetchAnswer(endpoint, request, timeoutMs).catch(messageOf)
  if (typeof response === 'string') return response
  const isRefused = response.status === 401 || response.status === 403
  if (isRefused && endpoint.token !== null) throw answerError(response)
  return isRefused || response.status === 200 ? null : answerError(response).message
}

/**
 * Asks for the token. The input is not echoed, because readline gets no output stream. Returns null
 * without a terminal, or if the operator types none.
 */
async function askToken({ stdin, stderr, preview }: Context): Promise<string | null> {
  if (preview || !stdin.isTTY || !stderr.isTTY) return null
  const lines = createInterface({ input: stdin, terminal: true })
  stderr.write('Token (not shown; empty: none): ')
  const { value, done } = await lines[Symbol.asyncIterator]().next()
  lines.close()
  stderr.write('\n')
  if (done) throw failure('nothing was saved')
  return parseToken(value)
}
