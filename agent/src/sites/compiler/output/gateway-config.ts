/** The files of the sites, before they are written. nginx reads `sites.conf`, which includes the others, after the operator's servers. */
import { COMPILED_LINK, type CompiledSite } from '../../model/rules/compiled.ts'
import { block, contains, include, type Statements } from './directives.ts'
import { fill, type Printed, print, printWithSlots, type SlotContents } from './print.ts'

export const SITES = 'sites.conf'

/** A second such line would stop nginx. */
export const VARIABLES_SIZE = { name: 'variables_hash_max_size', value: 8_192 } as const

const INCLUDE = new RegExp(`^ *include ${COMPILED_LINK}/(\\S+);\\n`, 'gm')
const COUNTER_ZONE = /^(limit_conn_zone .* zone=[\w.-]+:)(\d+)([km]?);$/gim
const KIB_PER_UNIT: Readonly<Record<string, number>> = { k: 1, m: 1024 }

export interface GatewayConfig {
  /** The sizes of the tables of server names. They go into `http.conf`: certbot adds such a line unless it finds one. */
  readonly nameSizes: Statements
  /** caches, maps and upstream blocks */
  readonly http: Statements
  /** what several sites include, by file name */
  readonly shared: ReadonlyMap<string, Statements>
  /** The default server is the first, or the second after a catch-all site. */
  readonly servers: readonly PrintedServer[]
}

/** A server is printed when its site changes, and then kept as text: a gateway may have thousands. */
export interface PrintedServer {
  readonly text: Printed
  /** the folder in the generation's `certificates/` that it includes */
  readonly certificates?: string | undefined
  /** missing: it is in `sites.conf` */
  readonly file?: string
  /** missing: it has no slot for the gate */
  readonly site?: CompiledSite | undefined
}

/** It is JSON, and each generation stores it: the next one may need the same sites with other contents of their slots. */
export interface PrintedGateway {
  readonly nameSizes: string
  readonly http: Printed
  readonly shared: Readonly<Record<string, string>>
  readonly servers: readonly PrintedServer[]
  /** whether it has the line of `VARIABLES_SIZE` */
  readonly sizesVariables: boolean
}

/** @throws Error if a word is too long for nginx */
export function printServer(statements: Statements, certificates?: string): PrintedServer {
  return { text: printWithSlots([block('server', [], statements)]), certificates }
}

export function printGateway({ nameSizes, http, shared, servers }: GatewayConfig): PrintedGateway {
  const sizesVariables = contains(http, VARIABLES_SIZE.name)
  return {
    nameSizes: print(nameSizes),
    http: printWithSlots(http),
    shared: Object.fromEntries(Array.from(shared, ([name, lines]) => [name, print(lines)])),
    servers,
    sizesVariables,
  }
}

export function compiledSitesOf(gateway: Pick<GatewayConfig, 'servers'> | null): CompiledSite[] {
  return gateway?.servers.flatMap(({ site }) => site ?? []) ?? []
}

/** By name. */
export function gatewayFiles(gateway: PrintedGateway, slots: SlotContents): Map<string, string> {
  const files = new Map(Object.entries(gateway.shared))
  const main = [fill(gateway.http, slots)]
  for (const { text, file } of gateway.servers) {
    if (file !== undefined) files.set(file, fill(text, slots))
    main.push(file ? print([include(`${COMPILED_LINK}/${file}`)]) : `\n${fill(text, slots)}\n`)
  }
  return files.set(SITES, main.join(''))
}

/** The same as one `sites.conf`, for a test by nginx. */
export function gatewayText(
  { http, shared, servers }: PrintedGateway,
  slots: SlotContents,
): string {
  const text = [http, ...servers.map(each => each.text)].map(each => fill(each, slots)).join('\n')
  return text.replace(INCLUDE, (line, name: string) => shared[name] ?? line)
}

/** The same with each `limit_conn_zone` 4 kB larger. On a reload, nginx empties a zone whose size has changed. */
export function withResizedCounters(gateway: PrintedGateway): PrintedGateway {
  const resize = (_: string, start: string, size: string, unit: string): string => {
    const kibibytes = Number(size) * (KIB_PER_UNIT[unit.toLowerCase()] ?? 1 / 1024)
    return `${start}${Math.ceil(kibibytes) + 4}k;`
  }
  const http = gateway.http.map(part =>
    typeof part === 'string' ? part.replace(COUNTER_ZONE, resize) : part,
  )
  const sharedFiles = Object.entries(gateway.shared)
  const shared = sharedFiles.map(([name, text]) => [name, text.replace(COUNTER_ZONE, resize)])
  return { ...gateway, http, shared: Object.fromEntries(shared) }
}
