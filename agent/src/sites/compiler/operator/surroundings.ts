/** Reads from the operator's configuration what the static configuration must take care of. */

import type { ConfigTree, HostNginx } from '../../../nginx/config/host-nginx.ts'
import { allLocations } from '../../../nginx/config/location.ts'
import type { Server } from '../../../nginx/config/server.ts'
import { isRegexName } from '../../../nginx/config/server-name.ts'
import { childrenOf, type Directive, flatten, named } from '../../../nginx/config/syntax.ts'
import { shortDigest } from '../../changes/active/versions.ts'
import type { OwnRealIp, Surroundings } from '../../model/rules/compiled.ts'
import { challengeServers } from '../audit/challenges.ts'
import {
  hiddenHeaders,
  ownForwardingHeaders,
  poolLocations,
  poolUsesOf,
  readsCapturesLate,
} from './pool-headers.ts'

export const PLAIN_SURROUNDINGS: Surroundings = {
  serversWithHeaders: [],
  cachesFiles: false,
  needsCaptures: false,
}

const LOWER_CASE = /^(?:[a-z0-9_.-]|\$host\b)*$/

export function surroundingsOf(nginx: HostNginx): Surroundings {
  const tree = nginx.expanded
  const withPools = poolLocations(tree)
  const poolUses = poolUsesOf(withPools)
  const poolHeaders = hiddenHeaders(withPools).headers
  const poolForwarding = ownForwardingHeaders(withPools)
  const http = childrenOf(tree.http)
  const servers = tree.servers.filter(({ block }) => flatten(block).some(isStep))
  const withHeaders = servers.filter(({ block }) =>
    flatten(block).some(({ name }) => name.startsWith('add_header')),
  )
  const names = named(http, 'add_header_inherit').length > 0 ? ['*'] : withHeaders.map(nameOf)
  const withBase = tree.servers.filter(({ block }) => (block ?? []).some(isQuestion))
  const caches = [http, ...withBase.map(({ block }) => block)].flatMap(block =>
    named(block, 'open_file_cache'),
  )
  const challenges = challengeServers(nginx)
  const realIp = realIpOf(tree)
  return {
    serversWithHeaders: [...new Set(names)].sort(),
    cachesFiles: caches.some(({ args }) => args[0] !== 'off'),
    needsCaptures: servers.some(server => needsCaptures(server, isStep)),
    ...((withBase.some(server => needsCaptures(server, isPool)) ||
      withPools.some(readsCapturesLate)) && {
      poolsNeedCaptures: true,
    }),
    ...(flatten(http).some(mayGiveCapitals) && { poolsInAnyCase: true }),
    ...((flatten(withBase).some(skipsChoice) ||
      withBase.some(mayKeepChoice) ||
      flatten(http).some(needsServerEarly)) && { skipsPoolChoice: true }),
    ...(named(flatten(http), 'request_pool_size').length > 0 && { sizesRequestPools: true }),
    ...(poolUses && { poolUses }),
    ...(poolHeaders && { poolHeaders }),
    ...(poolForwarding.length > 0 && { poolForwarding }),
    ...(challenges.length > 0 && { challenges }),
    ...(Object.keys(realIp).length > 0 && { realIp }),
  }
}

function realIpOf(tree: ConfigTree): OwnRealIp {
  const http = childrenOf(tree.http)
  const header = named(http, 'real_ip_header')[0]?.args[0]
  const inServers = tree.servers.flatMap(server => [
    ...childrenOf(server)
      .filter(({ name }) => name.includes('real_ip_'))
      .map(({ name, args }) => [name, ...args].join(' ')),
    ...server.listens
      .filter(({ parameters }) => parameters.includes('proxy_protocol'))
      .map(({ name }) => name),
  ])
  return {
    ...(inServers.length > 0 && { digest: shortDigest([...new Set(inServers)].sort().join()) }),
    ...(named(flatten(http), 'set_real_ip_from').length > 0 && { hasNetworks: true }),
    ...(header !== undefined && { header }),
    ...(named(http, 'real_ip_recursive').length > 0 && { hasRecursive: true }),
  }
}

function isQuestion({ name, args }: Directive): boolean {
  return name === 'if' && args.some(word => word.includes('$raft_marker'))
}

function isStep({ name, args }: Directive): boolean {
  return name === 'set' && args[1]?.startsWith('$raft_do_') === true
}

function isPool({ name, args }: Directive): boolean {
  return name === 'set' && args[0] === '$raft_chosen'
}

/** A line that defines `$raft_pool` as anything but a name in lower case or the host; or a script of the operator's, which might. */
function mayGiveCapitals({ name, args }: Directive): boolean {
  if (name === 'set') return /^\$raft_pool$/i.test(args[0] ?? '') && !LOWER_CASE.test(args[1] ?? '')
  if (name === 'js_import') return !args[0]?.startsWith('raft_')
  return /lua|perl/.test(name) || args.some(word => /^\$raft_pool$|<raft_pool>/i.test(word))
}

function skipsChoice({ block }: Directive): boolean {
  const before = block?.slice(0, Math.max(0, block.findIndex(isPool))) ?? []
  return flatten(before).some(
    ({ name, args }) => name === 'break' || (name === 'rewrite' && args[2] === 'break'),
  )
}

/** `limit_except` skips the choice too, so the choice of an earlier location would stay. */
function mayKeepChoice({ block }: Directive): boolean {
  const locations = flatten(block).filter(each => each.block?.some(isPool))
  return (
    locations.length > 1 && locations.some(each => named(each.block, 'limit_except').length > 0)
  )
}

/** An upstream block chooses its server after nginx has made the request for it. */
function needsServerEarly({ name, args }: Directive): boolean {
  return /^(?:proxy|grpc)_/.test(name) && args.some(word => word.includes('raft_pool_addr'))
}

/** As `$server_name` has it. `*` if only nginx knows it. */
function nameOf(server: Server): string {
  return /^[\w.*-]*$/.test(server.primaryName) ? server.primaryName : '*'
}

/** Whether a line of ours may run between a match of the operator's and a use of its numbered captures. */
function needsCaptures(server: Server, isOurs: (line: Directive) => boolean): boolean {
  const hasRegexName = server.names.some(({ text }) => isRegexName(text))
  return (
    blockNeedsCaptures(server, hasRegexName, isOurs) ||
    allLocations(server).some(each => blockNeedsCaptures(each, each.type === 'regex', isOurs))
  )
}

/** @param isRegex nginx has chosen the block by a regular expression */
function blockNeedsCaptures(
  parent: Directive,
  isRegex: boolean,
  isOurs: (line: Directive) => boolean,
): boolean {
  const block = childrenOf(parent)
  const inner = flatten(block)
  const before = block.slice(0, Math.max(0, block.findIndex(isOurs)))
  const hasMatch = isRegex || before.some(isOwnMatch)
  const usesCapture = (line: Directive): boolean =>
    !(line.name === 'rewrite' && line.args[0]?.includes('(')) &&
    line.args.some(word => /\$\{?[1-9]/.test(word))
  return hasMatch && inner.some(isOurs) && inner.some(usesCapture)
}

function isOwnMatch({ name, args }: Directive): boolean {
  return name === 'if' && args.some(word => /^!?~\*?$/.test(word))
}
