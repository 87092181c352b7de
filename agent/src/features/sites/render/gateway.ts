/**
 * Turns the sites into `sites.conf`, which nginx reads after the operator's own servers. Pure; the compiler runs it as root.
 *
 *     neighbours.ts    the operator's sockets and names
 *     host-facts.ts    ports in use, directories, what nginx can do
 *     sockets.ts       where sites listen
 *     http-lines.ts    what all sites share
 *     site-text.ts     the `server` block of one site (access-lines.ts, pool-lines.ts, cache-lines.ts, own-targets.ts)
 *
 * What must never happen: a site takes a name or the default from the operator's servers; a request for an unknown name
 * reaches a site; users' text becomes nginx's syntax; nginx needs more to start than its own files.
 */

import { hash } from 'node:crypto'
import { isIPv4 } from 'node:net'
import { join } from 'node:path'
import type { Config } from '../../../config/config.ts'
import { messageOf } from '../../../lib/error-message.ts'
import { siteProblemFields } from '../../../model/gateways/older-agents.ts'
import { type Condition, condition } from '../../../model/gateways/reasons.ts'
import { isWildcard, normalName } from '../../../model/host-names.ts'
import { COMPILED_LINK, type PoolUse, type SiteProblem } from '../../../model/rules/compiled.ts'
import { resolveLocations } from '../../../model/sites/locations.ts'
import { namesOf } from '../../../model/sites/parts.ts'
import type { Site } from '../../../model/sites/site.ts'
import { normalAddress } from '../../../nginx/config/listen.ts'
import { SITES_INCLUDE } from '../../../nginx/sites-line.ts'
import { versionOf } from '../kind.ts'
import type { SiteContext } from './context.ts'
import type { HostFacts } from './host-facts.ts'
import { cacheLine, hashLines, lengthFault } from './http.ts'
import type { Neighbours } from './neighbours.ts'
import { moduleOf, useOf, usesCache } from './proxy.ts'
import { definitionsFor, httpsPortText, siteText } from './server.ts'
import { listenText, type PortPlan, planPort, type Socket } from './sockets.ts'
import { block, type Lines, when, word } from './words.ts'

export interface SitesInput {
  readonly sites: ReadonlyMap<string, Site>
  /** By id: why the stored version of a site cannot be served. */
  readonly refused: ReadonlyMap<string, string>
  /** By id: the version that the gateway has served so far. It stays if the stored one is faulty. */
  readonly earlier?: ReadonlyMap<string, Site>
  /** Saves the work for sites that have not changed. Give a new one when settings, neighbours, host or paths change. */
  readonly blocks?: ServerBlocks
  readonly settings: Config['sites']
  readonly neighbours: Neighbours
  readonly host: HostFacts
  /** the folders in `certificates/` of the generation; missing: each site has one */
  readonly certificates?: ReadonlySet<string> | undefined
  /** the directories for files that nginx's workers read and for their cache, and the file of nginx/http2-file.ts */
  readonly paths: { readonly files: string; readonly cache: string; readonly http2: string }
}

export interface SiteFiles {
  /** `sites.conf`; empty: no site is served */
  readonly text: string
  /** by name in `paths.files` */
  readonly files: ReadonlyMap<string, string>
  /** by id, the version that `text` has */
  readonly served: ReadonlyMap<string, Site>
  readonly problems: readonly SiteProblem[]
  /** of each served site with TLS */
  readonly names: readonly (readonly string[])[]
  readonly sockets: readonly Pick<Socket, 'address' | 'port'>[]
  /** those of the operator too */
  readonly poolUses: readonly PoolUse[]
}

interface Served {
  readonly text: string
  readonly site: Site
  readonly names: readonly string[]
  readonly certificateLine: string
  readonly files: ReadonlyMap<string, string>
  readonly uses: readonly PoolUse[]
  readonly hasCache: boolean
  /** why parts of it are missing */
  readonly problems: readonly Condition[]
}

export type ServerBlocks = WeakMap<Site, Served>

const CACHE_ZONE = 'raft_sites'
const TLS_VERSIONS = 'ssl_protocols TLSv1.2 TLSv1.3;'
const PLAIN_HEADERS = `include ${COMPILED_LINK}/plain-headers*.conf;`

export function folderOf(id: string): string {
  return id.replace('*', '_')
}

export function renderSites(input: SitesInput): SiteFiles {
  return new Renderer(input).render()
}

function argumentsByName(directives: Neighbours['http']): Map<string, string[]> {
  const byName = new Map<string, string[]>()
  for (const { name, args } of directives) {
    const all = byName.get(name) ?? []
    for (const argument of args) all.push(argument)
    byName.set(name, all)
  }
  return byName
}

class Renderer {
  readonly #input: SitesInput
  readonly #ports: { readonly http: PortPlan; readonly https: PortPlan }
  readonly #shared: Omit<SiteContext, 'names' | 'listen' | 'httpsPort' | 'file'>
  readonly #problems = new Map<string, SiteProblem & { sites: string[] }>()
  readonly #reserved: string[] = []
  readonly #servers = new Map<string, Served>()

  constructor(input: SitesInput) {
    const { settings, neighbours, host } = input
    const plan = (port: number, isTls: boolean) =>
      planPort({ ...host, port, isTls, address: settings.address }, neighbours)
    this.#input = input
    this.#ports = { http: plan(settings.http, false), https: plan(settings.https, true) }
    this.#shared = {
      hasTraffic: host.hasTraffic,
      roots: host.roots,
      resolvers: host.resolvers,
      inherited: argumentsByName(neighbours.http),
      hiddenHeaders: neighbours.plainHeaders.set('', PLAIN_HEADERS),
      keepsSlashes: neighbours.keepsSlashes,
      isCompiled: true,
      cacheZone: CACHE_ZONE,
      addressOf: name => (Object.hasOwn(host.addresses, name) ? host.addresses[name] : undefined),
      refusalOf: directory =>
        host.directories[directory] === 'outside'
          ? (this.#directoryProblem(directory)?.message ?? null)
          : null,
    }
  }

  render(): SiteFiles {
    const { sites, refused, neighbours, settings, paths } = this.#input
    for (const id of [...new Set([...sites.keys(), ...refused.keys()])].sort()) {
      const fault = refused.get(id) ?? this.#tryToAdd(id, sites.get(id) as Site)
      if (fault !== null) this.#keepEarlier(id, fault)
    }
    const servers = [...this.#servers.values()].map(({ text }) => text).join('\n')
    const reserving = this.#reservingServers()
    const served = [...this.#servers.values()]
    const names = [...served.flatMap(each => each.names), ...this.#reserved]
    const hasCache = served.some(each => each.hasCache)
    const uses = new Map(served.flatMap(each => each.uses.map(use => [JSON.stringify(use), use])))
    const definitions = definitionsFor(servers, settings)
    const head = [
      '# The sites of raft-nginx. Do not edit: change them with "raft-nginx site set".',
      ...hashLines(names, definitions.length > 0 || servers.includes(' auth_request '), neighbours),
      ...when(hasCache, cacheLine(paths.cache, CACHE_ZONE, settings.cacheMb)),
      ...definitions,
      ...this.#defaultServer(),
    ]
    const secure = this.#secure()
    const { http, https } = this.#ports
    const sockets = [...(servers ? http.sockets : []), ...(secure.length > 0 ? https.sockets : [])]
    return {
      text:
        servers &&
        `${head.join('\n')}\n\n${servers}${reserving.map(line => `\n${line}`).join('')}\n`,
      files: new Map(served.flatMap(({ files }) => [...files])),
      served: new Map([...this.#servers].map(([id, { site }]) => [id, site])),
      problems: [...this.#problems.values()],
      names: secure.map(([id, { site }]) => namesOf(id, site)),
      sockets: sockets.map(({ address, port }) => ({ address, port })),
      poolUses: [...neighbours.poolUses, ...uses.values()],
    }
  }

  /** @returns why this version of the site cannot be served; null: it is */
  #tryToAdd(id: string, site: Site): string | null {
    const { blocks } = this.#input
    const known = blocks?.get(site)
    try {
      const isCurrent =
        known?.names[0] === id && known.certificateLine === this.#certificateLine(id)
      const served = isCurrent ? known : this.#serve(id, site)
      blocks?.set(site, served)
      this.#servers.set(id, served)
      for (const problem of served.problems) this.#note(id, true, problem)
      return null
    } catch (error) {
      return messageOf(error)
    }
  }

  /** @param fault of the stored version */
  #keepEarlier(id: string, fault: string): void {
    const { sites, earlier } = this.#input
    const site = earlier?.get(id)
    const stored = sites.get(id)
    const isOther = site && (stored === undefined || versionOf(site) !== versionOf(stored))
    const isKept = isOther && this.#tryToAdd(id, this.#withFreeNames(id, site)) === null
    this.#note(id, isKept === true, condition(isKept ? 'site-outdated' : 'site-refused', fault))
  }

  /** Another site may have taken a name that the stored version has given up. */
  #withFreeNames(id: string, site: Site): Site {
    const { aliases = [] } = site
    const isTaken = (name: string) =>
      [...this.#input.sites].some(
        ([other, its]) => other !== id && namesOf(other, its).includes(name),
      )
    const free = aliases.filter(name => !isTaken(name))
    return free.length === aliases.length ? site : { ...site, aliases: free }
  }

  /** @throws Error if the site cannot be served */
  #serve(id: string, site: Site): Served {
    const { neighbours, settings, paths } = this.#input
    const { http, https } = this.#ports
    const hasTls = site.tls !== 'off'
    const redirects = hasTls && !site.keepHttp
    if (!neighbours.includesSites)
      throw new Error(`add "include ${SITES_INCLUDE};" at the end of nginx's http block`)
    const needed = redirects ? [https] : hasTls ? [https, http] : [http]
    if (needed.every(({ sockets }) => sockets.length === 0)) throw new Error(needed[0]?.problem)
    const faults = namesOf(id, site).map(name => this.#faultOfName(name))
    if (faults[0]) throw new Error(faults[0])
    const names = namesOf(id, site).filter((_, at) => !faults[at])
    const certificateLine = this.#certificateLine(id)
    const files = new Map<string, string>()
    const context: SiteContext = {
      ...this.#shared,
      names,
      listen: [...this.#listenLines(hasTls), ...when(hasTls, certificateLine)],
      httpsPort: redirects ? httpsPortText(settings) : null,
      file(extension, text) {
        const name = `${hash('sha256', text).slice(0, 32)}.${extension}`
        files.set(name, text)
        return join(paths.files, name)
      },
    }
    const places = resolveLocations(site)
    const grpcProblem =
      places.some(place => moduleOf(place) === 'grpc') && this.#grpcProblem(hasTls)
    const problems = [
      ...namesOf(id, site).map(
        (name, at) => faults[at] && condition('alias-refused', faults[at], [name]),
      ),
      ...[http.problem, hasTls && https.problem].map(
        text => text && condition('port-unavailable', text),
      ),
      ...places.map(({ directory }) => directory && this.#directoryProblem(directory)),
      grpcProblem && condition('grpc-unavailable', grpcProblem),
    ]
    return {
      text: siteText(site, context),
      site,
      names,
      certificateLine,
      files,
      uses: places.flatMap(place => (place.pool ? useOf(place, context) : [])),
      hasCache: places.some(usesCache),
      problems: problems.flatMap(problem => problem || []),
    }
  }

  #note(id: string, isServed: boolean, cause: Condition): void {
    const fields = siteProblemFields(cause, isServed)
    const key = JSON.stringify(fields)
    const problem = this.#problems.get(key) ?? { sites: [], ...fields }
    this.#problems.set(key, problem)
    if (problem.sites.at(-1) !== id) problem.sites.push(id)
  }

  #faultOfName(name: string): string | null {
    const { neighbours, settings } = this.#input
    return (
      lengthFault(name, neighbours) ?? neighbours.claimOn(name, [settings.http, settings.https])
    )
  }

  #directoryProblem(directory: string): Condition | null {
    const { host, settings } = this.#input
    const fault = host.directories[directory]
    if (fault === 'missing')
      return condition('directory-missing', `the directory ${directory} does not exist`, [
        directory,
      ])
    if (fault === undefined) return null
    return condition(
      'directory-forbidden',
      `the directory ${directory} is not below ${settings.roots.join(' or ') || 'any root'}: move it, or change the setting sites.roots`,
      [directory],
    )
  }

  #grpcProblem(hasTls: boolean): string | null {
    const { http2 } = this.#input.host
    const { http, https } = this.#ports
    if (http2 === 'none') return 'gRPC needs an nginx with HTTP/2'
    if (!hasTls) {
      const isPossible = http2 === 'server' && http.sockets.every(isOursAlone)
      return isPossible || http.sockets.every(hasHttp2)
        ? null
        : 'gRPC without TLS needs nginx 1.25.1, and a port without servers of your own'
    }
    const lacking = https.sockets.find(each => !isOursAlone(each) && !hasHttp2(each))
    return http2 === 'socket' && lacking
      ? `gRPC needs HTTP/2: add "http2" to the line in ${lacking.shared[0]?.position}`
      : null
  }

  /** For HTTP and for HTTPS. Before nginx 1.25.1, HTTP/2 would also change the operator's servers on that socket. */
  #socketLines(): [Lines, Lines] {
    const { http, https } = this.#ports
    const optionsOf = (socket: Socket) =>
      this.#input.host.http2 === 'socket' && isOursAlone(socket) ? 'ssl http2' : 'ssl'
    return [
      http.sockets.map(socket => `listen ${listenText(socket)};`),
      https.sockets.map(socket => `listen ${listenText(socket)} ${optionsOf(socket)};`),
    ]
  }

  #listenLines(hasTls: boolean): Lines {
    const { host, settings, paths } = this.#input
    const { http, https } = this.#ports
    const [plain, secure] = this.#socketLines()
    const only = settings.address === null ? null : normalAddress(settings.address)
    const isWider = [...http.sockets, ...https.sockets].some(({ address }) => address !== only)
    return [
      ...[...plain, ...when(hasTls, ...secure)],
      ...when(host.http2 === 'server', `include ${word(`${paths.http2}*`)};`),
      ...when(hasTls && !this.#shared.inherited.has('ssl_protocols'), TLS_VERSIONS),
      ...when(only && isWider, `if ($server_addr != "${only}") { return 404; }`),
    ]
  }

  #certificateLine(id: string): string {
    return this.#input.certificates?.has(folderOf(id)) !== false
      ? `include ${COMPILED_LINK}/certificates/${folderOf(id)}/*.conf;`
      : 'include snippets/raft-nginx/certificates.conf;'
  }

  #secure(): [string, Served][] {
    return [...this.#servers].filter(([, { site }]) => site.tls !== 'off')
  }

  /** The first of ours, so it gets the unknown names on a socket that has no server of the operator's. */
  #defaultServer(): Lines {
    const secure = this.#secure()
    // Clients name no address in their handshake.
    const [byAddress] = secure.find(([, { names }]) => names.some(isIPv4)) ?? []
    return block('server', [
      ...this.#listenLines(secure.length > 0),
      'server_name no-site.invalid;',
      byAddress ? this.#certificateLine(byAddress) : 'ssl_reject_handshake on;',
      'include snippets/raft-nginx/acme-challenge.conf;',
      'location / { return 404; }',
    ])
  }

  /** For the names of sites that are missing from a port, which the wildcard of another site would otherwise get. */
  #reservingServers(): Lines {
    const { sites, refused } = this.#input
    const { http, https } = this.#ports
    const stored = [...refused.keys(), ...[...sites].flatMap(([id, site]) => namesOf(id, site))]
    const reserve = (served: readonly Served[], sockets: readonly Socket[], lines: Lines) => {
      const taken = new Set(served.flatMap(({ names }) => names))
      const endings = [...taken].filter(isWildcard).map(name => name.slice(1))
      const names = [...new Set(stored)]
        .filter(name => !taken.has(name) && endings.some(ending => name.endsWith(ending)))
        .filter(name => normalName(name) === name && this.#faultOfName(name) === null)
        .sort()
      this.#reserved.push(...names)
      const own = names.map(name => `server_name ${name};`)
      return when(names.length * sockets.length, ...block('server', [...lines, ...own]))
    }
    const secure = this.#secure().map(([, served]) => served)
    const [plainLines, secureLines] = this.#socketLines()
    return [
      ...reserve([...this.#servers.values()], http.sockets, [...plainLines, 'return 503;']),
      ...reserve(secure, https.sockets, [
        ...secureLines,
        'ssl_reject_handshake on;',
        'return 404;',
      ]),
    ]
  }
}

function isOursAlone({ shared }: Socket): boolean {
  return shared.length === 0
}

function hasHttp2({ shared }: Socket): boolean {
  return shared.some(({ parameters }) => parameters.includes('http2'))
}
