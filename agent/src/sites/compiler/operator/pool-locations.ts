/** The operator's locations that pass requests to a pool, and what they need of a generation. Pure. */

import { hash } from 'node:crypto'
import type { ConfigTree } from '../../../nginx/config/host-nginx.ts'
import type { Server } from '../../../nginx/config/server.ts'
import { childrenOf, type Directive, inherited, named } from '../../../nginx/config/syntax.ts'
import type { PoolUse } from '../../model/rules/compiled.ts'

export interface PoolLocation {
  /** the line with `$raft_pool_pass` */
  readonly pass: Directive
  /** the blocks around it, from the innermost to `http` */
  readonly blocks: readonly Directive[]
  readonly server: Server
}

export const PASS_VARIABLE = /\$(?:raft_pool_pass\b|\{raft_pool_pass\})/
/** These are the same for all requests of a pool. */
const OF_POOL = /\$\{?raft_pool\b\}?/g

/** @param tree with our snippets expanded */
export function poolLocations({ http, servers }: ConfigTree): PoolLocation[] {
  const search = (
    server: Server,
    parent: Directive,
    blocks: readonly Directive[],
  ): PoolLocation[] =>
    childrenOf(parent).flatMap(directive => {
      if (directive.block !== null) return search(server, directive, [directive, ...blocks])
      const isPass = directive.name.endsWith('_pass') && PASS_VARIABLE.test(directive.args[0] ?? '')
      return isPass ? { pass: directive, blocks, server } : []
    })
  return servers.flatMap(server => search(server, server, [server, http]))
}

export function isOurs({ file }: Directive): boolean {
  return file.includes('/snippets/raft-nginx/')
}

export function isTls({ args: [target = ''] }: Directive): boolean {
  return /^(?:https|grpcs|suwsgi):|^\$(?!\{?raft_pool_pass)/i.test(target)
}

/** Whether `$1` to `$9` are read after the headers of a request were made, or among them. */
export function readsCapturesLate({ blocks }: PoolLocation): boolean {
  const isLate = ({ name, args }: Directive): boolean =>
    !/^(?:rewrite|set|return|if)$/.test(name) && args.some(word => /\$\{?[1-9]/.test(word))
  return blocks.slice(0, -1).some(({ block }) => block?.some(line => !isOurs(line) && isLate(line)))
}

/** Undefined if all locations speak plain HTTP, or a protocol that no HTTP server has. */
export function poolUsesOf(locations: readonly PoolLocation[]): PoolUse[] | undefined {
  if (!locations.some(({ pass }) => isTls(pass) || pass.name === 'grpc_pass')) return undefined
  return usesOfAll(locations)
}

export function usesOfAll(locations: readonly PoolLocation[]): PoolUse[] {
  const uses = locations.map(location => {
    const pool = poolOf(location)
    return JSON.stringify({
      pool: pool.includes('$') ? '*' : pool,
      isProxy: location.pass.name === 'proxy_pass',
      isGrpc: location.pass.name === 'grpc_pass',
      tls: isTls(location.pass) ? tlsOf(location, pool) : '',
    } satisfies PoolUse)
  })
  return [...new Set(uses)].sort().map(use => JSON.parse(use))
}

/** The value of `$raft_pool`; `$` if it has several. */
function poolOf({ blocks, server }: PoolLocation): string {
  const valuesIn = (line: Directive): string[] =>
    line.name === 'set' && line.args[0] === '$raft_pool'
      ? [line.args[1] ?? '']
      : (line.block ?? []).flatMap(valuesIn)
  const location = blocks.find(({ name }) => name === 'location') ?? server
  const isOwn = named(location.block, 'set').some(({ args }) => args[0] === '$raft_pool')
  const own = location.block?.filter(({ name }) => name !== 'location') ?? []
  const [value = '$', other] = new Set(isOwn ? own.flatMap(valuesIn) : valuesIn(server))
  return other === undefined ? value : '$'
}

/** A digest of the settings; `?` if they differ from request to request. */
function tlsOf({ pass, blocks, server }: PoolLocation, pool: string): string {
  const prefix = pass.name.replace('_pass', '_ssl_')
  const names = blocks.flatMap(({ block }) => block ?? []).map(({ name }) => name)
  const settings = [...new Set(names.filter(name => name.startsWith(prefix)))]
    .sort()
    .flatMap(name => inherited(blocks, name).map(({ args }) => [name, ...args].join(' ')))
  const hosts = server.names.map(({ text }) => text)
  const text = [pass.args[0]?.split(PASS_VARIABLE)[0], ...settings]
    .join('\n')
    .replace(OF_POOL, 'POOL')
    .replace(/\$\w+/g, name => {
      if (name === pool) return 'POOL'
      const isKnown = /^\$(?:host|server_name)$/.test(name) && /^\w[\w.-]*$/.test(hosts.join(' '))
      return isKnown ? hosts.join() : name
    })
  return text.includes('$') ? '?' : hash('sha256', text).slice(0, 16)
}
