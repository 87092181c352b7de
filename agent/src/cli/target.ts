/**
 * Where a command goes, and with which token. The first of these decides:
 *
 *     --context ─► --endpoint ─► RAFT_NGINX_CONTEXT or RAFT_NGINX_ENDPOINT ─► "context use" ─► the agent on this host
 *
 * What must never happen: a context's token goes to a server that the context has not verified, or a command for this host
 * acts on a context.
 */
import { readFileSync } from 'node:fs'
import { decodeText } from '../lib/os/files.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import type { Config } from '../platform/settings/config.ts'
import { installationPaths } from '../platform/settings/installation-paths.ts'
import { usageError } from './command-error.ts'
import { type ProcessIo, parseList } from './context.ts'
import {
  currentContext,
  findContext,
  LOCAL,
  readContexts,
  type SavedContext,
  TOKEN_TEXT,
} from './context-file.ts'
import { type Endpoint, exposesToken, parseEndpoint, parseTlsEndpoint } from './endpoint.ts'
import { configOrNull, localAddress } from './local-agent.ts'
import { parseClusterCa } from './tls.ts'

export const DEFAULT_ENDPOINT = 'http://127.0.0.1:8185'

export interface TargetOptions {
  readonly context?: string
  readonly endpoint?: readonly string[]
  readonly clusterCa?: string
  readonly token?: string
  readonly tokenFile?: string
  /** ms */
  readonly timeout: number
}

export interface Target {
  readonly endpoints: readonly Endpoint[]
  readonly installed: Config | null
  readonly contextName: string | null
}

type Env = ProcessIo['env']

/** @param token from the flags or the variable. It replaces that of a context */
export function targetOf(
  env: Env,
  options: TargetOptions,
  { token, isForHost }: { readonly token: string | null; readonly isForHost: boolean },
): Target {
  const { context, endpoint = [], timeout } = options
  const saved = isForHost ? null : chosenContext(env, options)
  if (saved !== null) {
    const endpoints = endpointsOf(withFlags(saved, options, token), timeout)
    return { endpoints, installed: null, contextName: saved.name }
  }
  // `--context local` overrides the variables too.
  const variables = context === LOCAL ? {} : env
  const { RAFT_NGINX_ENDPOINT = '' } = variables
  const named = endpoint.length > 0 ? endpoint : parseList(RAFT_NGINX_ENDPOINT)
  const clusterCa = givenClusterCa(variables, options)
  if (clusterCa !== null && named.length > 0) {
    const unnamed = { name: null, endpoints: named, cluster_ca: clusterCa, token }
    return { endpoints: endpointsOf(unnamed, timeout), installed: null, contextName: null }
  }
  if (clusterCa !== null && !isForHost)
    throw usageError(
      "the cluster's CA is given without an endpoint: add --endpoint, or set RAFT_NGINX_ENDPOINT",
    )
  if (named.length > 0) {
    const endpoints = named.map(name => namedEndpoint(name, token))
    return { endpoints, installed: null, contextName: null }
  }
  const installed = configOrNull(installationPaths('').config)
  const own = installed === null ? DEFAULT_ENDPOINT : localAddress(installed.server.listen)
  const endpoints = [{ ...parseEndpoint(own, token), saysHttp: false }]
  return { endpoints, installed, contextName: null }
}

/** @throws CommandError if the token would go to another host by plain HTTP unasked */
function namedEndpoint(name: string, token: string | null): Endpoint {
  const endpoint = parseEndpoint(name, token)
  if (endpoint.saysHttp || !exposesToken(endpoint)) return endpoint
  throw usageError(
    `endpoint ${name}: the token would go to another host by plain HTTP. For TLS, add --cluster-ca or write https://${name}. On a network that you trust, write http://${name}`,
  )
}

/** `--endpoint` beside `--context` is another way to the same cluster, such as a tunnel. */
function withFlags(
  saved: SavedContext,
  options: TargetOptions,
  token: string | null,
): SavedContext {
  return {
    ...saved,
    ...(options.endpoint?.length && { endpoints: [...options.endpoint] }),
    cluster_ca: givenClusterCa({}, options) ?? saved.cluster_ca,
    token: token ?? saved.token,
  }
}

/** For a command that acts on this host. @throws CommandError if `--context` names a cluster */
export function refuseContext({ context = LOCAL }: TargetOptions): void {
  if (context !== LOCAL)
    throw usageError('this command acts on this host, not on a context: leave out --context')
}

/** Null: the command uses none. */
export function chosenContext(env: Env, options: TargetOptions): SavedContext | null {
  const { context, endpoint = [], clusterCa } = options
  const { RAFT_NGINX_CONTEXT, RAFT_NGINX_ENDPOINT = '', RAFT_NGINX_CLUSTER_CA } = env
  const hasEndpoints = parseList(RAFT_NGINX_ENDPOINT).length > 0
  if (context === undefined && endpoint.length > 0) return null
  if (context === undefined && RAFT_NGINX_CONTEXT !== undefined && hasEndpoints)
    throw usageError('RAFT_NGINX_CONTEXT and RAFT_NGINX_ENDPOINT are both set; unset one of them')
  const name = (context ?? RAFT_NGINX_CONTEXT)?.trim()
  if (name === '') {
    const source = context === undefined ? 'RAFT_NGINX_CONTEXT' : '--context'
    throw usageError(
      `${source} is empty: give the name of a context. If you used a shell variable, check that it is set`,
    )
  }
  if (name !== undefined) return name === LOCAL ? null : findContext(readContexts(env), name)
  // Whoever gives a CA means another cluster, even if the variable with its endpoints is missing.
  const meansOther = hasEndpoints || (clusterCa ?? RAFT_NGINX_CLUSTER_CA) !== undefined
  return meansOther ? null : currentContext(env)
}

/** Fingerprints, separated by commas. An empty variable is an error: without it the token would travel in plain HTTP. */
export function givenClusterCa(
  { RAFT_NGINX_CLUSTER_CA }: Env,
  { clusterCa }: TargetOptions,
): string | null {
  const text = clusterCa ?? RAFT_NGINX_CLUSTER_CA
  const source = clusterCa === undefined ? 'RAFT_NGINX_CLUSTER_CA' : '--cluster-ca'
  return text === undefined ? null : parseClusterCa(text, source).join()
}

type Reachable = Pick<SavedContext, 'cluster_ca' | 'token'> & {
  readonly name: string | null
  readonly endpoints: readonly string[]
}

/** An endpoint that drops packets gets only a part of the time, so that the others have their turn. */
export function endpointsOf(context: Reachable, timeoutMs: number): Endpoint[] {
  const { name, endpoints, cluster_ca: ca, token = null } = context
  const tls = {
    clusterCa: ca ? parseClusterCa(ca, 'cluster_ca') : [],
    context: name,
    connectMs: endpoints.length > 1 ? timeoutMs / Math.max(4, endpoints.length) : null,
  }
  return endpoints.map(each => parseTlsEndpoint(each, token, tls))
}

/** Null: no token was given. @throws CommandError if it cannot be a token */
export function readToken(
  { RAFT_NGINX_TOKEN }: Env,
  { token, tokenFile }: TargetOptions,
): string | null {
  const given = tokenFile === undefined ? (token ?? RAFT_NGINX_TOKEN) : readText(tokenFile)
  return parseToken(given ?? '')
}

/** Null for an empty text. @throws CommandError if it cannot be a token */
export function parseToken(given: string): string | null {
  const text = given.trim()
  if (text === '') return null
  if (TOKEN_TEXT.test(text)) return text
  throw usageError(
    'the token contains spaces or characters outside ASCII; pass only the secret itself',
  )
}

function readText(file: string): string {
  try {
    return decodeText(readFileSync(file))
  } catch (error) {
    throw usageError(`cannot read the token file ${file}: ${messageOf(error)}`)
  }
}
