/**
 * The `access_log` lines of traffic.conf hide those of `http {}`. So a generation repeats these in a file that traffic.conf includes.
 * It copies their formats and declares their variables, so that nginx still starts after the operator has deleted one. Pure.
 */

import type { HostNginx } from '../../../nginx/config/host-nginx.ts'
import { snippetOf } from '../../../nginx/config/includes.ts'
import { serverKeys } from '../../../nginx/config/server.ts'
import {
  childrenOf,
  type Directive,
  flatten,
  named,
  unescaped,
} from '../../../nginx/config/syntax.ts'
import {
  directive,
  entry,
  ifBlock,
  jsVar,
  map,
  type Statements,
  set,
  when,
} from '../output/directives.ts'
import { print } from '../output/print.ts'
import { alternations } from '../output/tables.ts'
import { verbatim } from '../output/values.ts'

/** traffic.conf includes it. */
export const ACCESS_LOG_FILE = 'access-log.conf'
/** nginx reads words of at most 4,096 characters. */
const EXPRESSION_CHARS_MAX = 2_000

interface AccessLog {
  readonly target: string
  /** the words of its `log_format`; null: `combined` */
  readonly format: readonly string[] | null
  readonly condition: string | null
}

/** Those of `http {}`. */
export interface OperatorLogs {
  readonly logs: readonly AccessLog[]
  /** those in them that the operator defines */
  readonly variables: readonly string[]
}

export interface RepeatedLogs {
  /** by name; none if nothing is hidden */
  readonly files: readonly (readonly [name: string, text: string])[]
  /** They have variables that only a server with traffic.conf declares, and the operator has no such server. */
  readonly needsSite: boolean
}

/** @param defaultLog the file that nginx writes without any `access_log` line; null: it cannot */
export function operatorLogs(nginx: HostNginx, defaultLog: () => string | null): OperatorLogs {
  const logs = logsOf(childrenOf(nginx.http), defaultLog)
  const texts = logs.flatMap(({ target, format, condition }) => [target, condition, format].flat())
  return { logs, variables: ownVariablesIn(texts, flatten(nginx.http.block)) }
}

/** @param defaultLog as for `operatorLogs` */
export function repeatedLogs(nginx: HostNginx, defaultLog: () => string | null): RepeatedLogs {
  const { logs, variables } = operatorLogs(nginx, defaultLog)
  if (logs.length === 0) return { files: [], needsSite: false }
  const all = flatten(nginx.http.block)
  const others = expressionsOf(serversWithOwnLogs(nginx)).map(each => entry(each, 0))
  const conditions = logs.map(({ condition }, at) =>
    map('$server_name:$server_port', `rn_tl${at}`, [
      ...others,
      entry('default', verbatim(condition ?? '1')),
    ]),
  )
  // Lines for the same file share its buffer, whose options must not differ.
  const lines = logs.map(({ target, format, condition }, at) => {
    const test = others.length === 0 ? condition : `$rn_tl${at}`
    const words = [target, format ? `raft_log${at}` : 'combined', ...(test ? [`if=${test}`] : [])]
    return directive('access_log', ...words.map(verbatim))
  })
  const sets = variables.map(name => set(name, ''))
  const declares = sets.length > 0 && !childrenOf(nginx.http).some(isTraffic)
  const definitions = [
    ...formatLines(logs, 'raft_log'),
    ...when(others.length > 0, ...conditions),
    ...when(declares, jsVar('rn_tl')),
  ]
  const files: RepeatedLogs['files'] = [
    [ACCESS_LOG_FILE, print([...lines, ...when(declares, ifBlock(['$rn_tl'], sets))])],
    ['log-formats.conf', print(definitions)],
    // See traffic-early.conf.
    ['early-log-formats.conf', print(formatLines(logs, 'RAFT_LOG'))],
  ]
  return { files, needsSite: declares && !all.some(isTraffic) }
}

export function isTraffic(line: Directive): boolean {
  return snippetOf(line) === 'traffic'
}

function logsOf(http: readonly Directive[], defaultLog: () => string | null): AccessLog[] {
  const lines = named(http, 'access_log').map(({ args }) => args.map(unescaped))
  if (lines.some(([target]) => target === 'off')) return []
  const implied = lines.length === 0 ? defaultLog() : null
  return (implied === null ? lines : [[implied]]).map(
    ([target = '', name = 'combined', ...options]) => {
      const format = named(http, 'log_format').find(
        ({ args }) => args[0]?.toLowerCase() === name.toLowerCase(),
      )
      const condition = options.findLast(option => option.startsWith('if='))?.slice(3) ?? null
      return { target, format: format?.args.slice(1).map(unescaped) ?? null, condition }
    },
  )
}

function formatLines(logs: readonly AccessLog[], name: string): Statements {
  return logs.flatMap(({ format }, at) =>
    format ? directive('log_format', ...[`${name}${at}`, ...format].map(verbatim)) : [],
  )
}

/** The variables in these texts that the operator defines. */
export function ownVariablesIn(
  texts: readonly (string | null)[],
  all: readonly Directive[],
): string[] {
  const defined = all.flatMap(({ name, args }) => {
    if (/^(?:map|geo|split_clients)$/.test(name)) return args.slice(-1)
    if (/(?:^|_)(?:set|var)$/.test(name)) return args.slice(0, 1)
    return [name, ...args].flatMap(word => word.match(/(?<=\(\?P?<)\w+(?=>)/g) ?? [])
  })
  const own = new Set(defined.map(name => name.replace('$', '').toLowerCase()))
  const used = new Set(
    texts
      .join(' ')
      .toLowerCase()
      .match(/(?<=\$\{?)\w+/g),
  )
  return [...used].filter(name => own.has(name) && !/^(?:raft|rn)_/.test(name))
}

/** As `$server_name:$server_port`: those that read the repeated lines, but must not write them. */
function serversWithOwnLogs({ http, servers }: HostNginx): string[] {
  const counted = servers.filter(server => flatten(server.block).some(isTraffic))
  const inheriting = counted.filter(server => named(server.block, 'access_log').length === 0)
  const kept = new Set(inheriting.flatMap(serverKeys))
  const readers = childrenOf(http).some(isTraffic) ? servers : counted
  return [...new Set(readers.flatMap(serverKeys))].filter(key => !kept.has(key)).sort()
}

/** A `map` has no room for long names, but for expressions. */
function expressionsOf(keys: readonly string[]): string[] {
  const escaped = keys.map(each => each.replace(/[^\w:-]/g, '\\$&'))
  return alternations(escaped, EXPRESSION_CHARS_MAX).map(list => `~^(?:${list})$`)
}
