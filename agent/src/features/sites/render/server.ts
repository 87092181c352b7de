/** One site as a `server` block, which uses our snippets as an operator would. Pure. */
import { type ResolvedLocation, resolveLocations } from '../../../model/sites/locations.ts'
import { isForwarded, type Ports } from '../../../model/sites/ports.ts'
import type { Site } from '../../../model/sites/site.ts'
import {
  accessLines,
  identityHeaders,
  isGuarded,
  SERVICE_COOKIE,
  SIGN_IN_PAGE,
  serviceLocations,
} from './access.ts'
import { CACHE_MAPS, cacheLines, NOT_STORED } from './cache.ts'
import type { SiteContext } from './context.ts'
import { directoryLines, maintenanceLocation, redirectLines, typeLines } from './files.ts'
import * as pools from './proxy.ts'
import { spellingLines } from './spellings.ts'
import { block, DOLLAR, inert, type Lines, when, word } from './words.ts'

const PORT = '$rn_sp'
const SNIPPETS = 'snippets/raft-nginx'
/** Not text/event-stream. nginx always includes text/html. */
const COMPRESSED =
  'text/plain text/css text/xml text/csv text/javascript application/javascript application/json application/xml application/wasm image/svg+xml'

/** Lines that nginx inherits together, so a location repeats them only if its own differ. */
type Group = (place: ResolvedLocation) => Lines

/** @throws Error with a message for the operator */
export function siteText(site: Site, context: SiteContext): string {
  return `${new Server(site, context).lines().join('\n')}\n`
}

export function httpsPortText(ports: Ports): string {
  if (isForwarded(ports)) return PORT
  return ports.https === 443 ? '' : `:${ports.https}`
}

/** What these `server` blocks need at http level. nginx's table of variables is small, so only what they use. */
export function definitionsFor(servers: string, { https }: Ports): Lines {
  return [
    ...when(servers.includes(`$host${PORT}$`), `map $http_host ${PORT} { "~:[0-9]+$" :${https}; }`),
    ...when(servers.includes(`\${${DOLLAR}}`), `geo $${DOLLAR} { default "$"; }`),
    ...when(servers.includes(` ${NOT_STORED} `), ...CACHE_MAPS),
  ]
}

class Server {
  readonly #site: Site
  readonly #context: SiteContext
  readonly #places: readonly [ResolvedLocation, ...ResolvedLocation[]]
  readonly #services
  /** each with the lines that the server has */
  readonly #groups: readonly (readonly [Group, Lines])[]
  readonly #named: Lines[] = []

  constructor(site: Site, context: SiteContext) {
    const places = resolveLocations(site)
    const accesses = places.flatMap(({ access }) => access ?? [])
    this.#site = site
    this.#context = context
    this.#places = places
    this.#services = accesses.flatMap(({ service }) => service ?? [])
    const ofPools =
      (group: Group): Group =>
      place =>
        place.pool === undefined ? [] : group(place)
    const ofSite = (group: Group) => [group, group(places[0])] as const
    // Only pools read these, and each has its own complete lines. So the server can have those of any.
    const ofAny = (group: Group) =>
      [group, places.map(group).find(lines => lines.length > 0) ?? []] as const
    this.#groups = [
      ofSite(place => [`client_max_body_size ${bodySizeOf(place)};`]),
      ofSite(compressionLines),
      ofAny(ofPools(pools.timeoutLines)),
      ofAny(
        ofPools(each => pools.requestHeaderLines(each, identityHeaders(each.access, accesses))),
      ),
      ofAny(ofPools(place => pools.serverTlsLines(place, context))),
      ofSite(ofPools(hidingLines)),
      ofSite(place => headerLines(place, context)),
    ]
  }

  lines(): Lines {
    const context = this.#context
    const places = this.#places
    const page = this.#site.maintenance?.page
    const locations = places.flatMap(place => this.#locations(place))
    const sections = [
      [...context.listen, `server_name ${context.names.join(' ')};`],
      this.#entryLines(),
      [
        'absolute_redirect off;',
        ...when(page, 'error_page 503 @maintenance;'),
        ...this.#accessLines(places[0]),
        ...(places.some(({ directory }) => directory) ? typeLines(context) : []),
        ...(places.some(({ pool }) => pool) ? pools.proxyLines(context) : []),
        ...this.#groups.flatMap(([, lines]) => lines),
      ],
      ...locations,
      ...this.#named,
      ...serviceLocations(this.#services, context),
      ...(page ? [maintenanceLocation(page)] : []),
    ]
    return block('server', sections.flatMap(lines => ['', ...lines]).slice(1))
  }

  #entryLines(): Lines {
    const { names, httpsPort, hasTraffic, keepsSlashes } = this.#context
    const toHttps = block('if ($raft_scheme = http)', [
      String.raw`rewrite ^(/\.well-known/acme-challenge/.*) $1 last;`,
      `return 308 https://$host${httpsPort}$request_uri;`,
    ])
    const hasOwnAccess = this.#site.paths?.some(({ access }) => access)
    return [
      `set $rn_site ${names[0]};`,
      `include ${SNIPPETS}/rules.conf;`,
      ...when(hasTraffic, `include ${SNIPPETS}/traffic.conf;`),
      `include ${SNIPPETS}/acme-challenge.conf;`,
      ...when(httpsPort !== null, ...toHttps),
      // The servers may read //admin as /admin.
      ...when(keepsSlashes && hasOwnAccess, 'if ($uri ~ //) { return 400; }'),
      ...spellingLines(this.#site),
    ]
  }

  #accessLines({ access }: ResolvedLocation, outer?: ResolvedLocation): Lines {
    if (outer && access === outer.access) return []
    return accessLines(access, outer?.access, { context: this.#context, services: this.#services })
  }

  #locations(place: ResolvedLocation): Lines[] {
    const { path, exact } = place
    const isShadowed = this.#places.some(other => other.exact && other.path === path)
    const hasFolder = !exact
    const hasExact = exact || (path !== '/' && !isShadowed)
    const asPath = `= ${word(path)}`
    const asFolder = word(path.replace(/\/?$/, '/'))
    return [
      ...(hasExact ? [block(`location ${asPath}`, this.#content(place, false))] : []),
      ...(hasFolder ? [block(`location ${asFolder}`, this.#content(place, true))] : []),
    ]
  }

  #content(place: ResolvedLocation, isFolder: boolean): Lines {
    const settings = this.#settings(place)
    if (place.pool !== undefined) return this.#poolContent(place, settings)
    const { redirect, directory } = place
    const isRefused = directory !== undefined && this.#context.refusalOf(directory) !== null
    if (directory !== undefined && !isRefused)
      return [...settings, ...directoryLines(place, isFolder)]
    const answer =
      redirect === undefined ? [`return ${isRefused ? 503 : 404};`] : redirectLines(place)
    if (!isGuarded(place.access)) return [...settings, ...answer]
    // `return` comes before nginx checks the access.
    const name = this.#addNamed(place, 'answer', [...settings, ...answer])
    return [...settings, 'root /dev/null;', `try_files /none ${name};`]
  }

  #poolContent(place: ResolvedLocation, settings: Lines): Lines {
    const pass = pools.passLines(place, this.#context)
    if (!pools.hindersStreams(place)) return [...settings, ...pass]
    const plain = this.#settings({ ...place, cache: false, timeout: undefined })
    const name = this.#addNamed(place, 'stream', [...plain, ...pass])
    return [
      ...settings,
      `error_page 418 = ${name};`,
      'if ($http_upgrade ~* websocket) { return 418; }',
      'if ($http_accept ~ text/event-stream) { return 418; }',
      ...(place.cache ? cacheLines(place, this.#context) : []),
      ...pass,
    ]
  }

  #settings(place: ResolvedLocation): Lines {
    const groups = this.#groups.flatMap(([group, outer]) => {
      const lines = group(place)
      return lines.join('\n') === outer.join('\n') ? [] : lines
    })
    return [
      ...this.#accessLines(place, this.#places[0]),
      ...when(place.access?.service, SIGN_IN_PAGE),
      ...groups,
    ]
  }

  #addNamed(place: ResolvedLocation, purpose: string, lines: Lines): string {
    const name = `@${purpose}-${this.#places.indexOf(place) + 1}`
    const location = block(`location ${name}`, lines)
    if (!this.#named.some(([head]) => head === location[0])) this.#named.push(location)
    return name
  }
}

export function bodySizeOf(place: ResolvedLocation): string {
  return place.bodySize ?? (pools.moduleOf(place) === 'grpc' ? '0' : '100m')
}

function compressionLines({ compress = true }: ResolvedLocation): Lines {
  if (!compress) return ['gzip off;']
  const lines = ['gzip on;', 'gzip_vary on;', 'gzip_proxied any;', 'gzip_min_length 1024;']
  return [...lines, `gzip_types ${COMPRESSED};`]
}

function hidingLines(place: ResolvedLocation): Lines {
  const names = Object.keys(place.headers ?? {})
  return names.map(name => `${pools.moduleOf(place)}_hide_header ${name};`)
}

function headerLines(place: ResolvedLocation, { hiddenHeaders }: SiteContext): Lines {
  const headers = Object.entries(place.headers ?? {})
  const names = new Set(headers.map(([name]) => name.toLowerCase()))
  const own = [
    ...headers.map(([name, value]) => `add_header ${name} ${word(inert(value))} always;`),
    ...when(place.access?.service, SERVICE_COOKIE),
    ...when(
      pools.usesCache(place) && !names.has('x-cache'),
      'add_header X-Cache $upstream_cache_status;',
    ),
  ]
  const hidden = [...hiddenHeaders].flatMap(([name, line]) => (names.has(name) ? [] : line))
  return own.length === 0 ? [] : [...own, ...hidden]
}
