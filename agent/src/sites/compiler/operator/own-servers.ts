/** What `explain` is told about the operator's own servers. The compiler reads it off `nginx -T`. */

import { z } from 'zod'
import type { HostNginx } from '../../../nginx/config/host-nginx.ts'
import { snippetOf, stepOf } from '../../../nginx/config/includes.ts'
import type { Location } from '../../../nginx/config/location.ts'
import type { Server } from '../../../nginx/config/server.ts'
import { childrenOf, type Directive, flatten, named } from '../../../nginx/config/syntax.ts'

/** As JSON. A report of the compiler has other things too. */
const BYTES_MAX = 512 * 1024

const ownLocation = z.object({
  /** the arguments of `location` */
  words: z.array(z.string()).readonly(),
  /** `file:line` */
  place: z.string(),
  /** value of `$raft_pool`; null: it uses no pool */
  pool: z.string().nullable(),
  /** It has lines that may send the request elsewhere. */
  isIntricate: z.boolean(),
  /** Those directly inside it. */
  get locations() {
    return z.array(ownLocation).optional()
  },
})
export type OwnLocation = z.infer<typeof ownLocation>

export const ownServer = z.object({
  /** `file:line` */
  place: z.string(),
  listens: z.array(z.object({ port: z.int(), isTls: z.boolean(), isDefault: z.boolean() })),
  names: z.array(z.string()),
  /** the kinds of rules that it applies, in this order; `all` for rules.conf */
  steps: z.array(z.string()),
  answersChallenges: z.boolean(),
  /** of its `ssl_certificate`; null: the store's */
  certificateFile: z.string().nullable(),
  rejectsHandshakes: z.boolean(),
  hasFallback: z.boolean(),
  isIntricate: z.boolean(),
  locations: z.array(ownLocation),
})

export type OwnServer = z.infer<typeof ownServer>

/** In the order of the configuration. Undefined: there are too many. */
export function ownServersOf(nginx: HostNginx): OwnServer[] | undefined {
  const all = nginx.servers.map(server => describeServer(nginx, server))
  const lean = all.map(server => ({ ...server, locations: [], isIntricate: true }))
  return [all, lean].find(each => JSON.stringify(each).length <= BYTES_MAX)
}

function describeServer(nginx: HostNginx, server: Server): OwnServer {
  const lines = childrenOf(server)
  const listens = server.listens.filter(({ transport }) => transport !== 'udp')
  const [file] = named(lines, 'ssl_certificate').map(({ args }) => args[0] ?? '')
  return {
    place: nginx.positionOf(server),
    listens: listens.map(({ port, isTls, isDefault }) => ({ port, isTls, isDefault })),
    names: server.names.map(({ text }) => text),
    steps: lines.flatMap(line => stepOf(line) ?? []),
    answersChallenges: lines.some(line => snippetOf(line)?.startsWith('acme-')),
    certificateFile: file === undefined || /\$raft_|raft-compiled\//.test(file) ? null : file,
    rejectsHandshakes: named(lines, 'ssl_reject_handshake')[0]?.args[0] === 'on',
    hasFallback: lastSet(flatten(server.block), '$raft_pool_fallback') !== undefined,
    isIntricate: isIntricate(lines, ['if', 'rewrite', 'return']),
    locations: server.locations.map(location => describeLocation(nginx, server, location, false)),
  }
}

/** A nested location inherits the access rules of those around it, but not `set` or the other directives of the rewrite module. */
function describeLocation(
  nginx: HostNginx,
  server: Server,
  location: Location,
  inheritsAccessRules: boolean,
): OwnLocation {
  const own = childrenOf(location)
  const hasPool = own.some(line => snippetOf(line)?.startsWith('pool'))
  const hasAccessRules = inheritsAccessRules || isIntricate(own, ['deny'])
  const locations = location.locations.map(inner =>
    describeLocation(nginx, server, inner, hasAccessRules),
  )
  return {
    words: location.args,
    place: nginx.positionOf(location),
    pool: (hasPool && lastSet([...childrenOf(server), ...own], '$raft_pool')) || null,
    isIntricate: hasAccessRules || isIntricate(own, ['if', 'rewrite', 'return', 'try_files']),
    ...(locations.length > 0 && { locations }),
  }
}

function isIntricate(lines: readonly Directive[], names: readonly string[]): boolean {
  return lines.some(({ name }) => names.includes(name) || name.startsWith('auth_'))
}

function lastSet(lines: readonly Directive[], variable: string): string | undefined {
  return named(lines, 'set').findLast(({ args }) => args[0] === variable)?.args[1]
}
