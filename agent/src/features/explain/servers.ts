/** Which `server` and which `location` nginx chooses. */
import { createContext, Script } from 'node:vm'
import type { OwnLocation, OwnServer } from '../../platform/rules/own-servers.ts'
import { namesOf } from '../../platform/sites/parts.ts'
import type { Site } from '../../platform/sites/site.ts'
import type { Visit } from './visit.ts'
import type { World } from './world.ts'

const EXPRESSION_MS = 100

export type Server =
  | { readonly kind: 'site'; readonly id: string; readonly site: Site; readonly names: string[] }
  | ({ readonly kind: 'own' } & OwnServer)

export interface Port {
  readonly number: number
  readonly isTls: boolean
  /** the operator's first, as in nginx's configuration */
  readonly servers: readonly Server[]
  /** Undefined: ours, which knows no name. */
  readonly fallback: OwnServer | undefined
}

/** If nothing listens on the port of the URL, a load balancer may: the request is then taken to arrive at that of the sites. */
export function portFor(world: World, { scheme, port }: Visit): Port {
  const written = port ?? (scheme === 'https' ? 443 : 80)
  const own = typeof world.ownServers === 'string' ? [] : world.ownServers
  const listensOn = (number: number, { listens }: OwnServer) =>
    listens.filter(each => each.port === number)
  const isKnown =
    own.some(each => listensOn(written, each).length > 0) ||
    Object.values(world.ports).includes(written)
  const number = isKnown ? written : world.ports[scheme]
  const near = own.filter(each => listensOn(number, each).length > 0)
  const listens = near.flatMap(each => listensOn(number, each))
  return {
    number,
    isTls: near.length > 0 ? listens.some(each => each.isTls) : number === world.ports.https,
    servers: [...near.map(each => ({ kind: 'own' as const, ...each })), ...sitesOn(world, number)],
    fallback: near.find(each => listensOn(number, each).some(one => one.isDefault)) ?? near[0],
  }
}

export function problemsOf({ siteProblems }: World, id: string): World['siteProblems'] {
  return siteProblems.filter(({ sites }) => sites.includes(id))
}

function sitesOn(world: World, port: number): Server[] {
  return [...world.sites].flatMap(([id, site]) => {
    const problems = problemsOf(world, id)
    const isOnPort = port === world.ports.http || (port === world.ports.https && site.tls !== 'off')
    if (site.off || !isOnPort || problems.some(({ isServed }) => !isServed)) return []
    // The compiler names each alias that it leaves out.
    const mentioned = new Set(problems.flatMap(({ problem }) => problem.split(' ')))
    const names = namesOf(id, site).filter(name => name === id || !mentioned.has(name))
    return { kind: 'site' as const, id, site, names }
  })
}

/** The exact name, the longest wildcard at the start, the longest at the end, the first expression. */
export function serverFor<Each extends { readonly names: readonly string[] }>(
  servers: readonly Each[],
  host: string,
): { readonly server: Each; readonly name: string } | undefined {
  const all = servers.flatMap(server => server.names.map(name => ({ server, name })))
  const longest = (covers: (name: string) => boolean) =>
    all
      .filter(({ name }) => covers(name.toLowerCase()))
      .sort((a, b) => b.name.replace('*', '').length - a.name.replace('*', '').length)[0]
  return (
    longest(name => name === host) ??
    longest(name =>
      name.startsWith('.')
        ? `.${host}`.endsWith(name)
        : name.startsWith('*.') && host.endsWith(name.slice(1)),
    ) ??
    longest(name => /^[^~].*\.\*$/.test(name) && host.startsWith(name.slice(0, -1))) ??
    all.find(({ name }) => name.startsWith('~') && isFound(name.slice(1), /[A-Z]/.test(name), host))
  )
}

/** The exact path, else the first expression unless the longest prefix has `^~`, else that prefix. */
export function locationFor(all: readonly OwnLocation[], path: string): OwnLocation | undefined {
  const parsed = all.map(location => {
    const [, modifier = '', text = ''] =
      /^(=|\^~|~\*?)? ?(.*)$/s.exec(location.words.join(' ')) ?? []
    return { location, modifier, text }
  })
  const exact = parsed.find(({ modifier, text }) => modifier === '=' && text === path)
  const [prefix] = parsed
    .filter(({ modifier, text }) => ['', '^~'].includes(modifier) && path.startsWith(text))
    .sort((a, b) => b.text.length - a.text.length)
  if (exact || prefix?.modifier === '^~') return (exact ?? prefix)?.location
  const expression = parsed.find(
    ({ modifier, text }) => modifier.startsWith('~') && isFound(text, modifier === '~*', path),
  )
  return (expression ?? prefix)?.location
}

const TEST = new Script('new RegExp(source, flags).test(text)')
let context: object | undefined

/** The expression is the operator's, and may take for ever. One that JavaScript does not understand matches nothing. */
function isFound(pcre: string, ignoresCase: boolean, text: string): boolean {
  const source = pcre.replace(/\(\?(?:P?<\w+>|'\w+')/g, '(').replace(/^\(\?i\)/, '')
  const flags = ignoresCase || pcre.startsWith('(?i)') ? 'i' : ''
  context ??= createContext()
  try {
    return TEST.runInContext(Object.assign(context, { source, flags, text }), {
      timeout: EXPRESSION_MS,
    })
  } catch {
    return false
  }
}
