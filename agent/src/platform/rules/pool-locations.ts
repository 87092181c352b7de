/** The operator's locations that pass requests to a pool, and what they need of a generation. Pure. */
import { hash } from 'node:crypto'
import type { PlacedDirective } from '../../lib/nginx-dump.ts'
import type { PoolUse } from './compiled.ts'

type Line = PlacedDirective

export interface PoolLocation {
  /** the line with `$raft_pool_pass` */
  readonly pass: Line
  /** the blocks around it, from the innermost to `http` */
  readonly blocks: readonly Line[]
  readonly server: Line
}

export const PASS_VARIABLE = /\$(?:raft_pool_pass\b|\{raft_pool_pass\})/
/** These are the same for all requests of a pool. */
const OF_POOL = /\$\{?raft_pool\b\}?/g

/** @param top the lines of the main file, with those of all included files */
export function poolLocations(top: readonly Line[]): PoolLocation[] {
  const found: PoolLocation[] = []
  const visit = (line: Line, blocks: readonly Line[]): void => {
    const server = blocks.at(-2)
    if (server && line.name.endsWith('_pass') && PASS_VARIABLE.test(line.args[0] ?? '')) {
      found.push({ pass: line, blocks, server })
    }
    if (line.block === null) return
    const inner = [line, ...blocks]
    for (const each of line.block) visit(each, inner)
  }
  for (const line of top) if (line.name === 'http') visit(line, [])
  return found
}

export function linesIn(block: Line | undefined, name: string): Line[] {
  return block?.block?.filter(line => line.name === name) ?? []
}

/** As nginx inherits: the lines of the innermost block that has any. */
export function inherited(blocks: readonly Line[], name: string): Line[] {
  return blocks.map(block => linesIn(block, name)).find(lines => lines.length > 0) ?? []
}

export function isOurs({ file }: Line): boolean {
  return file.includes('/snippets/raft-nginx/')
}

export function isTls({ args: [target = ''] }: Line): boolean {
  return /^(?:https|grpcs|suwsgi):|^\$(?!\{?raft_pool_pass)/i.test(target)
}

/** Whether `$1` to `$9` are read after the headers of a request were made, or among them. */
export function readsCapturesLate({ blocks }: PoolLocation): boolean {
  const isLate = ({ name, args }: Line): boolean =>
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
  const valuesIn = (line: Line): string[] =>
    line.name === 'set' && line.args[0] === '$raft_pool'
      ? [line.args[1] ?? '']
      : (line.block ?? []).flatMap(valuesIn)
  const location = blocks.find(({ name }) => name === 'location') ?? server
  const isOwn = linesIn(location, 'set').some(({ args }) => args[0] === '$raft_pool')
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
  const hosts = linesIn(server, 'server_name').flatMap(({ args }) => args)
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
