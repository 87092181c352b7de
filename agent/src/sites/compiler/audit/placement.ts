/**
 * Finds the ways around a *guard*: a snippet that applies rules, or an `if` that refuses clients who are not on the allow list.
 *
 * Guards are lines of nginx's rewrite module. Such lines are not inherited, run in their order, and end at the first `return`,
 * `break` or `rewrite` with a flag. Those of a server run for every request, before a location is chosen.
 */

import type { HostNginx } from '../../../nginx/config/host-nginx.ts'
import { snippetOf, stepOf } from '../../../nginx/config/includes.ts'
import { allLocations, type Location } from '../../../nginx/config/location.ts'
import type { Server } from '../../../nginx/config/server.ts'
import {
  childrenOf,
  type Directive,
  flatten,
  inherited,
  named,
  shown,
} from '../../../nginx/config/syntax.ts'
import { type Finding, findingAt } from '../../model/rules/findings.ts'
import type { RuleKind } from '../../model/rules/kind.ts'
import {
  applicationOf,
  deniesAll,
  isRedirect,
  locationFor,
  mayMatchBelow,
  pathOfTarget,
  regexOfArgument,
  servesNothing,
  statusOf,
  targetOf,
  withBranches,
} from './locations.ts'

interface Guard {
  readonly line: Directive
  /** a kind of rule, `all`, or `allow` */
  readonly kind: string
  readonly server: Server
  /** the locations around it, the outermost first */
  readonly chain: readonly Location[]
  /** the block that has it */
  readonly owner: Server | Location
  /** with which it refuses */
  readonly statuses: readonly number[]
  /** the `error_page` lines that apply to its block */
  readonly errorPages: readonly Directive[]
}

/** The line at fault, the text before the guard's name, and a remedy other than moving the guard to the server. */
type Gap = readonly [at: Directive, problem: string, remedy?: string]

const ADDRESS_KINDS = ['deny', 'allow']
/** nginx gives these before it runs the lines of a server. */
const EARLY_STATUSES = [400, 414, 494, 495, 496, 497]

export function placementFindings(nginx: HostNginx, kinds: readonly RuleKind[]): Finding[] {
  const ways = nginx.serversWithRules
    .flatMap(server => guardsIn(nginx, kinds, server, []))
    .flatMap(guard => {
      const gaps = [...linesBefore(guard), ...errorPages(guard)]
      gaps.push(...(guard.chain.length === 0 ? laterRewrites(guard) : aroundLocation(guard)))
      return gaps.flatMap(([at, problem, remedy = moveToServer(guard)]) => {
        const name = `${nameOf(guard)} (${nginx.positionOf(guard.line)})`
        return findingAt(nginx, at, { topic: 'placement', problem: `${problem} ${name}`, remedy })
      })
    })
  return [...nginx.serversWithRules.flatMap(server => neverTrue(nginx, server)), ...ways]
}

function neverTrue(nginx: HostNginx, server: Directive): Finding[] {
  return named(flatten(server.block), 'if')
    .filter(({ args }) => /\$raft_allowed = (?!1 ?\)|\)|\$)\S/.test(args.join(' ')))
    .flatMap(line =>
      findingAt(nginx, line, {
        topic: 'placement',
        problem: `${shown(line)} is never true: the variable is 1 or empty`,
        remedy: 'compare it by "!= 1"',
      }),
    )
}

function guardsIn(
  nginx: HostNginx,
  kinds: readonly RuleKind[],
  server: Server,
  chain: Location[],
): Guard[] {
  const owner = chain.at(-1) ?? server
  const own = childrenOf(owner).flatMap((line): Guard[] => {
    const kind = kindOf(line)
    if (kind === null || (chain.length > 0 && isInServer(server, kind))) return []
    const steps = kinds.filter(({ name }) => kind === 'all' || kind === name)
    const statuses =
      kind === 'allow'
        ? named(line.block, 'return').map(statusOf)
        : steps.flatMap(({ step }) => step?.statuses ?? [])
    const errorPages = inherited([...chain.toReversed(), server, nginx.http], 'error_page')
    return [{ line, kind, server, chain, owner, statuses, errorPages }]
  })
  const inner = owner.locations.flatMap(each => guardsIn(nginx, kinds, server, [...chain, each]))
  return [...own, ...inner]
}

function kindOf(line: Directive): string | null {
  if (line.name !== 'if') return stepOf(line)
  const refusesStrangers = /\$raft_stranger\b|\$raft_allowed (?:!(?:=|~\*?) \^?1|= *\))/.test(
    line.args.join(' '),
  )
  const ends = (each: Directive): boolean =>
    each.name === 'return' || (each.name === 'rewrite' && isRedirect(each))
  return refusesStrangers && childrenOf(line).some(ends) ? 'allow' : null
}

/** A guard with `$raft_stranger` may be about other paths, so it does not count. */
function isInServer(server: Directive, kind: string): boolean {
  return childrenOf(server).some(line =>
    kind === 'allow'
      ? kindOf(line) === kind && !line.args.join().includes('stranger')
      : [kind, 'all'].includes(stepOf(line) ?? ''),
  )
}

function hasGuard(location: Directive, kind: string): boolean {
  return childrenOf(location).some(line => kindOf(line) === kind)
}

function nameOf({ line, kind }: Guard): string {
  return kind === 'allow' ? 'the check of the allow list' : `${snippetOf(line)}.conf`
}

function moveToServer({ kind, chain }: Guard): string {
  if (kind !== 'allow') {
    const narrow = kind === 'limit' ? ', and give each limit its paths with --match' : ''
    return `include the snippet at the top of the server instead${narrow}`
  }
  const start = (startOf(chain.at(-1)) ?? '/PATH').slice(1).replace(/[^\w/-]/g, '\\$&')
  return `write this in the server instead: if ($raft_stranger ~* "^/+${start}") { return 403; }`
}

/** With what all paths of a location begin. Null if its expression does not say. */
function startOf(location: Location | undefined): string | null {
  if (location === undefined || location.type === 'named') return null
  if (location.type !== 'regex') return location.pattern
  return /^\^(\/[\w/-]+)(?![?*{])/.exec(location.pattern)?.[1] ?? null
}

function linesBefore(guard: Guard): Gap[] {
  const lines = childrenOf(guard.owner)
  const before = lines.slice(0, lines.indexOf(guard.line)).filter(line => kindOf(line) === null)
  const remedy = `move ${guard.kind === 'allow' ? 'the check' : 'the include'} above this line`
  return withBranches(before).flatMap((line): Gap[] => {
    if (skips(guard, line)) return [[line, `requests that reach ${shown(line)} skip`, remedy]]
    const hides = line.name === 'rewrite' && !ADDRESS_KINDS.includes(guard.kind)
    return hides ? [[line, `${shown(line)} hides the visitor's path from`, remedy]] : []
  })
}

function skips({ kind, server, chain, errorPages }: Guard, line: Directive): boolean {
  if (line.name === 'break') return true
  if (line.name === 'return') {
    const status = statusOf(line)
    // A stranger learns no more from a redirect than from the refusal.
    if (status < (kind === 'allow' ? 300 : 400)) return true
    const isDetour = ({ args }: Directive) => args.some(word => /^=(?:2\d\d)?$|^@/.test(word))
    return errorPages.some(page => page.args.includes(String(status)) && isDetour(page))
  }
  if (line.name !== 'rewrite') return false
  if (isRedirect(line)) return kind !== 'allow'
  if (line.args[2] !== 'last' || chain.length === 0) return line.args[2] !== undefined
  const next = locationFor(server, pathOfTarget(line.args[1] ?? ''))
  return next === undefined || !hasGuard(next, kind)
}

/** A named location gets the request as it was. So does a script behind FastCGI, in REQUEST_URI. */
function errorPages({ server, chain, statuses, errorPages: pages }: Guard): Gap[] {
  const remedy = 'point this error_page to a file, or to a location with "return"'
  return pages.flatMap((page): Gap[] => {
    const target = targetOf(page) ?? ''
    const next = locationFor(server, pathOfTarget(target))
    const has = (some: readonly number[]) => some.some(status => page.args.includes(String(status)))
    if (next === undefined || !isApplication(server, next)) return []
    const isNamed = target.startsWith('@')
    if (isNamed && chain.length === 0 && has(EARLY_STATUSES))
      return [[page, `${shown(page)} passes requests to the application without`, remedy]]
    const keepsRequest = isNamed
      ? named(next.block, 'rewrite').length === 0
      : /^(?:fastcgi|uwsgi|scgi)/.test(applicationOf(next)) &&
        page.args.some(word => /^=(?:200)?$/.test(word))
    const problem = `${shown(page)} lets the application answer the requests that are refused by`
    return keepsRequest && has(statuses) ? [[page, problem, remedy]] : []
  })
}

/** Whether the location passes requests to the same place as ordinary requests go. A server for error pages does not count. */
function isApplication(server: Server, location: Directive): boolean {
  const application = applicationOf(location)
  const tried = named(flatten(server.block), 'try_files').map(targetOf)
  const isOrdinary = (each: Location): boolean =>
    each.type === 'named' ? tried.includes(each.pattern) : !servesNothing(each)
  const all = allLocations(server)
  return (
    application !== '' && all.some(each => isOrdinary(each) && applicationOf(each) === application)
  )
}

/** `$raft_stranger` is the path at that moment. The server's lines do not run again after a `rewrite`. */
function laterRewrites({ line, kind, server }: Guard): Gap[] {
  const [, operator, source] = /raft_stranger (~\*?) (.*?) ?\)$/s.exec(line.args.join(' ')) ?? []
  const closed = kind === 'allow' && source ? regexOfArgument(source, operator === '~*') : null
  if (closed === null) return []
  const lines = childrenOf(server)
  const later = lines.slice(lines.indexOf(line) + 1).filter(({ name }) => name !== 'location')
  const inLocations = allLocations(server)
    .filter(each => !closed.test(startOf(each) ?? '') && !hasGuard(each, kind))
    .flatMap(childrenOf)
  const remedy = 'rewrite above the check, in the server and without a flag'
  return named(withBranches([...later, ...inLocations]), 'rewrite').flatMap((each): Gap[] => {
    const target = targetOf(each)
    const origin = /^\^(\/[\w/-]+)/.exec(each.args[0] ?? '')?.[1] ?? ''
    if (target === null || closed.test(origin)) return []
    const mayEnter = /^\/?\$(?!uri|request_uri)/.test(target) || closed.test(pathOfTarget(target))
    return mayEnter ? [[each, `${shown(each)} leads to the closed paths after`, remedy]] : []
  })
}

function aroundLocation(guard: Guard): Gap[] {
  const { owner, kind } = guard
  const isOpen = (location: Location): boolean =>
    !hasGuard(location, kind) && !servesNothing(location)
  const methods = named(owner.block, 'limit_except').filter(each => !deniesAll(each))
  return [
    ...owner.locations
      .filter(isOpen)
      .map((each): Gap => [each, `requests for the nested ${shown(each)} skip`]),
    ...methods.map((each): Gap => [each, `the methods that ${shown(each)} does not name skip`]),
    ...rivals(guard)
      .filter(isOpen)
      .map((each): Gap => [each, `${shown(each)} takes requests of ${shown(owner)}, which skip`]),
    ...(ADDRESS_KINDS.includes(kind) ? [] : arrivals(guard)),
  ]
}

/** Locations beside the guard's own, or beside one around it, that win some of its paths. */
function rivals({ server, chain, owner, kind }: Guard): Location[] {
  const start = startOf(chain.at(-1))
  if (start === null || chain.at(-1)?.type === 'exact') return []
  // For other guards, a location for a longer path is an exception that the operator has written.
  const isClosedArea = kind === 'allow' && start !== '/'
  // nginx tries the innermost expressions first.
  const nested = owner.locations.map(({ args }) => args.join(' '))
  return chain.flatMap((own, depth) => {
    const beside = (chain[depth - 1] ?? server).locations
    return beside.filter((other, at) => {
      if (other === own) return false
      if (other.type !== 'regex') return isClosedArea && winsByPrefix(other, own, start)
      if (own.skipsRegexes || (own.type === 'regex' && at > beside.indexOf(own))) return false
      // Limits and the like are often meant for the application alone, and not for its images.
      const counts = ADDRESS_KINDS.includes(kind) || applicationOf(other) !== ''
      return counts && !nested.includes(other.args.join(' ')) && mayMatchBelow(other, start)
    })
  })
}

function winsByPrefix(other: Location, own: Location, start: string): boolean {
  const yieldsToRegex = other.type === 'prefix' && !other.skipsRegexes
  return other.pattern.startsWith(start) && !(own.type === 'regex' && yieldsToRegex)
}

/** Lines that bring requests to the guard's location under another path, before any such guard has seen them. */
function arrivals({ server, owner, kind }: Guard): Gap[] {
  const unguarded = allLocations(server).filter(each => !hasGuard(each, kind))
  const tried = named([server, ...unguarded].flatMap(childrenOf), 'try_files').map(targetOf)
  const sources = unguarded.filter(each =>
    each.type === 'named' ? tried.includes(each.pattern) : !servesNothing(each),
  )
  // The server's other lines act only after the location of the request has run.
  const isRootGuarded = hasGuard(locationFor(server, '/x/') ?? server, kind)
  const ofServer = withBranches(childrenOf(server)).filter(
    ({ name }) => name === 'rewrite' || !isRootGuarded,
  )
  const leadsThere = (target: string): boolean =>
    target[0] !== '@' && locationFor(server, pathOfTarget(target)) === owner
  return [...ofServer, ...withBranches(sources.flatMap(childrenOf))]
    .filter(line => ordinaryTargets(line).some(leadsThere))
    .map(line => [line, `${shown(line)} hides the visitor's path from`])
}

/** Where the line sends requests that have not failed. A missing file counts as such. */
function ordinaryTargets(line: Directive): string[] {
  const { name, args } = line
  if (name === 'index') return args.map(file => (file.startsWith('/') ? file : `/x/${file}`))
  const target = name === 'error_page' && !args.includes('404') ? null : targetOf(line)
  return target === null ? [] : [target]
}
