/**
 * Finds mistakes in the operator's own nginx configuration for `raft-nginx rules check`. An
 * operator sends a location's requests to a pool by including our snippet pool.conf, which sets
 * headers, `error_page` and `proxy_pass`. A block that has such a directive no longer inherits the
 * directives of the same name from outer blocks. So the snippet can "hide" the operator's lines:
 * they no longer apply in that location. Each finding names a line, the problem and a remedy.
 *
 * In a `PoolLocation`, `pass` is the `proxy_pass` or similar directive, and `blocks` are the
 * location and the blocks around it, innermost first. `isOurs` tells whether a directive comes from
 * one of our snippets.
 */

import type { HostNginx } from '../../nginx/config/host-nginx.ts'
import { inherited, named, shown } from '../../nginx/config/syntax.ts'
import {
  hiddenHeaders,
  hiddenLines,
  isOurs,
  isTls,
  PASS_VARIABLE,
  type PoolLocation,
  poolLocations,
} from '../compiler/operator/pool-headers.ts'
import type { PoolHeaders } from '../model/rules/compiled.ts'
import { type Finding, findingAt } from '../model/rules/findings.ts'
import { HEADERS_FILE } from './native-headers.ts'

/** The category under which the findings of this file are reported. */
const topic = 'pool'
/**
 * For each header that pool.conf sets, a pattern for the operator's values that mean roughly the
 * same as the value in pool.conf. Replacing such a value is not reported.
 */
const EQUIVALENT_VALUES: Readonly<Record<string, RegExp>> = {
  host: /^\$(?:host|http_host|raft_pool_host|raft_authority|host:\$server_port)$/,
  'x-real-ip': /^\$remote_addr$/,
  'x-forwarded-for': /^\$(?:proxy_add_x_forwarded_for|remote_addr)$/,
  'x-forwarded-proto': /^\$(?:raft_)?scheme$/,
}

export function poolFindings(nginx: HostNginx): Finding[] {
  // `nginx.expanded` is the parsed configuration, with our snippets in place of their `include`.
  const locations = poolLocations(nginx.expanded)
  // The compiler can copy most hidden `proxy_set_header` lines, so that they work again.
  // `hidden.headers` has these headers, and `hidden.lost` has the lines that cannot be copied.
  const hidden = hiddenHeaders(locations)
  const lostHeaders = hidden.lost.flatMap(({ line, isRemoved }) =>
    findingAt(nginx, line, {
      topic,
      // The message omits the header's value, which may be a secret.
      problem: `pool.conf hides this line for ${line.args[0]}, so the application gets ${isRemoved ? 'no such header' : "the client's value of that header"}`,
      remedy: 'repeat it in each location with pool.conf',
    }),
  )
  return [
    ...lostHeaders,
    // `isFinal` is false if the compiler is about to replace its files anyway.
    ...(nginx.isFinal && hidden.headers ? uncopiedHeaders(nginx, locations, hidden.headers) : []),
    ...locations.flatMap(location =>
      [missingTlsName, pathAfterPool, replacedHeaders, hiddenErrorPages].flatMap(find =>
        find(nginx, location),
      ),
    ),
  ]
}

/**
 * Finds the hidden `proxy_set_header` lines that this gateway's compiler has not copied yet. The
 * compiler copies such lines into a file that pool.conf includes, which makes them work again.
 */
function uncopiedHeaders(
  nginx: HostNginx,
  locations: readonly PoolLocation[],
  { values }: PoolHeaders,
): Finding[] {
  const file = [...nginx.files].find(([path]) => path.endsWith(`/${HEADERS_FILE}`))
  const copied = new Set(file?.[1].toLowerCase().split(' '))
  const names = Object.keys(values).map(name => name.toLowerCase())
  const missing = names.filter(name => !copied.has(name))
  return locations
    .filter(({ pass }) => isOurs(pass))
    .flatMap(({ blocks }) => hiddenLines(blocks))
    .filter(({ args: [name = ''] }) => missing.includes(name.toLowerCase()))
    .flatMap(line =>
      findingAt(nginx, line, {
        topic,
        problem: `pool.conf hides this line for ${line.args[0]} and the compiler has not copied it yet, so the application gets the client's value of that header`,
        remedy: 'run "raft-nginx rules compile", or repeat it in each location with pool.conf',
      }),
    )
}

/** Finds a location that connects to its backends by TLS without sending a server name. */
function missingTlsName(nginx: HostNginx, { pass, blocks }: PoolLocation): Finding[] {
  const prefix = pass.name.replace('_pass', '_ssl')
  const has = (name: string): boolean => inherited(blocks, `${prefix}_${name}`).length > 0
  if (!isTls(pass) || (has('name') && has('server_name'))) return []
  return findingAt(nginx, pass, {
    topic,
    problem: `with ${shown(pass)} the TLS handshake with the backends has no server name, or wrongly has the name of a generated upstream block`,
    remedy: `add "${prefix}_name NAME;" and "${prefix}_server_name on;"`,
  })
}

/**
 * Finds text after `$raft_pool_pass` (`PASS_VARIABLE`), as in
 * `proxy_pass http://$raft_pool_pass/app`.
 */
function pathAfterPool(nginx: HostNginx, { pass }: PoolLocation): Finding[] {
  const [, rest = ''] = pass.args[0]?.split(PASS_VARIABLE) ?? []
  if (rest === '') return []
  const effect = rest.includes('$')
    ? 'makes a retry send some paths twice'
    : 'replaces the whole target'
  return findingAt(nginx, pass, {
    topic,
    problem: `the text after $raft_pool_pass ${effect}`,
    remedy: 'remove it, and change the path by "rewrite … break" below the include',
  })
}

/** Finds headers of outer blocks that pool.conf replaces with a different value. */
function replacedHeaders(nginx: HostNginx, { pass, blocks }: PoolLocation): Finding[] {
  if (!isOurs(pass)) return []
  return inherited(blocks.slice(1), 'proxy_set_header').flatMap(line => {
    const [name = '', value = ''] = line.args
    if (EQUIVALENT_VALUES[name.toLowerCase()]?.test?.(value) !== false) return []
    return findingAt(nginx, line, {
      topic,
      problem: `pool.conf sends its own value instead of ${shown(line)}`,
      remedy: 'include pool-choice.conf instead, and write proxy_pass yourself',
    })
  })
}

/**
 * Finds `error_page` lines of outer blocks that the snippet's own `error_page` hides. A line is
 * reported only if the location can produce one of the line's statuses: because it intercepts the
 * backend's errors, or because `auth_request` responds with 401 or 403.
 */
function hiddenErrorPages(nginx: HostNginx, { pass, blocks }: PoolLocation): Finding[] {
  const isOn = (name: string): boolean => (inherited(blocks, name)[0]?.args[0] ?? 'off') !== 'off'
  const intercepts = isOn(pass.name.replace('_pass', '_intercept_errors'))

  const snippetLevel = blocks.findIndex(block => named(block.block, 'error_page').some(isOurs))
  if (snippetLevel < 0) return []

  const handledStatuses = named(blocks[snippetLevel]?.block ?? null, 'error_page').flatMap(
    ({ args }) => args,
  )
  const isLost = (word: string): boolean =>
    /^\d{3}$/.test(word) &&
    !handledStatuses.includes(word) &&
    (intercepts || (/^40[13]$/.test(word) && isOn('auth_request')))
  return inherited(blocks.slice(snippetLevel + 1), 'error_page')
    .filter(({ args }) => args.some(isLost))
    .flatMap(line =>
      findingAt(nginx, line, {
        topic,
        problem: `a location with a pool does not inherit ${shown(line)}`,
        remedy: 'repeat it there, below the include',
      }),
    )
}
