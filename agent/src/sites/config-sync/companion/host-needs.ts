/**
 * Lists what a file of nginx's configuration expects of its host: addresses, free ports, paths, local backends, a user and
 * the pid file. Hosts differ in these, and `nginx -t` accepts many of the differences. This file does no I/O;
 * host-differences.ts compares the needs with a host.
 */

import { isIP } from 'node:net'
import { dirname } from 'node:path'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { hasWildcard } from '../../../nginx/config/dump.ts'
import { directivesIn, fileArgumentOf } from '../../../nginx/config/file-arguments.ts'
import { ANY_IPV4, normalAddress, parseListen } from '../../../nginx/config/listen.ts'
import { type Directive, parseDirectives, shown, unescaped } from '../../../nginx/config/syntax.ts'
import type { HostNeed } from '../api-types.ts'

type Need = Pick<HostNeed, 'kind' | 'values'>

/** nginx reads these paths, but `nginx -t` may pass without them. */
const MISSED_BY_TEST = /^(?:auth_basic_user_file|js_path|geoip_\w+)$/
const NAMES_BACKEND = /^(?:server|\w+_pass)$/
const LOCAL_BACKEND = /^(?:\w+:\/\/)?(localhost|127(?:\.\d+){3}|\[::1\]):(\d+)(?:\/|$)/

/** @param file the name by which messages call the file */
export function needsOf(text: string, file: string): HostNeed[] {
  const directives = directivesIn(parsedOrNull(() => parseDirectives(text)) ?? [])
  return directives.flatMap(directive =>
    needsOfDirective(directive).map(need => ({
      ...need,
      source: `${shown(directive)} in ${file}`,
    })),
  )
}

/** Keeps the first of equal needs, and omits the backends that nginx itself provides. */
export function distinctNeeds(needs: readonly HostNeed[]): HostNeed[] {
  const ownPorts = new Set(needs.flatMap(({ kind, values }) => (kind === 'port' ? values[2] : [])))
  const distinct = new Map<string, HostNeed>()
  for (const need of needs) {
    const key = JSON.stringify([need.kind, need.values])
    const isOwn = need.kind === 'backend' && ownPorts.has(need.values[1])
    if (!isOwn && !distinct.has(key)) distinct.set(key, need)
  }
  return [...distinct.values()]
}

function needsOfDirective(directive: Directive): Need[] {
  const { name, args } = directive
  const words = args.map(unescaped)
  const [first = ''] = words
  if (first === '' || first.includes('$')) return []
  if (name === 'listen') return needsOfListen(directive)
  if (name === 'user') return [{ kind: 'user', values: [first, words[1] ?? first] }]
  if (name.endsWith('_bind'))
    return words.includes('transparent') ? [] : addressNeeds(withoutPort(first))
  if (NAMES_BACKEND.test(name)) return words.includes('down') ? [] : needsOfBackend(first)
  if (name === 'working_directory') return [pathNeed(first)]
  if (name === 'pid') return [pathNeed(dirname(first)), { kind: 'pid', values: [first] }]
  return pathsOf(directive).map(pathNeed)
}

function pathNeed(path: string): Need {
  return { kind: 'path', values: [path] }
}

/** A relative path that nginx reads is in its folder, and is pushed. The other relative paths are below its prefix. */
function pathsOf(directive: Directive): string[] {
  const argument = fileArgumentOf(directive)
  if (argument === null) return []
  const path = unescaped(directive.args[argument.index] ?? '')
  if (path.includes('$')) return []
  if (argument.role === 'uses') return [path]
  if (argument.role === 'creates') return [dirname(path)]
  if (!path.startsWith('/')) return []
  if (MISSED_BY_TEST.test(directive.name)) return [path]
  // nginx accepts a pattern that matches nothing.
  const isPattern = hasWildcard(path) && !/\/etc\/nginx\/|raft-/.test(path)
  return isPattern ? [dirname(path.replace(/[*?[].*/, '*'))] : []
}

function needsOfListen(directive: Directive): Need[] {
  return parseListen(directive).flatMap(({ transport, address, port }): Need[] => {
    if (transport === 'unix') return [pathNeed(dirname(address))]
    return [...addressNeeds(address), { kind: 'port', values: [transport, address, `${port}`] }]
  })
}

function needsOfBackend(target: string): Need[] {
  const socket = /^(?:\w+:\/\/)?unix:(\/[^:]+)/.exec(target)?.[1]
  if (socket !== undefined) return [pathNeed(socket)]
  const [, host, port] = LOCAL_BACKEND.exec(target) ?? []
  return host && port ? [{ kind: 'backend', values: [host, port] }] : []
}

/** A host may lack IPv6, but none lacks IPv4's wildcard or loopback. */
function addressNeeds(host: string): Need[] {
  const address = normalAddress(host)
  const isEverywhere = address === ANY_IPV4 || address.startsWith('127.')
  return isIP(address) && !isEverywhere ? [{ kind: 'address', values: [address] }] : []
}

function withoutPort(text: string): string {
  return isIP(text) ? text : text.replace(/:\d+$/, '')
}
