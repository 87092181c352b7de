/** What sites must know of the operator's own configuration: its sockets, its names, and what `http {}` hands down. Pure. */
import { isIPv6, SocketAddress } from 'node:net'
import { readDump } from '../../../lib/nginx-dump.ts'
import { flatten } from '../../../lib/nginx-syntax.ts'
import { parsedOrNull } from '../../../lib/parsed-or-null.ts'
import { SITES_INCLUDE } from '../../../nginx/sites-line.ts'
import { COMPILED_LINK, type PoolUse } from '../../../platform/rules/compiled.ts'
import { quoted } from '../../../platform/rules/native-tables.ts'
import { unescaped } from '../../../platform/rules/pool-headers.ts'
import { poolLocations, usesOfAll } from '../../../platform/rules/pool-locations.ts'
import { called, type Line, linesOf, Sites, within } from '../../../platform/rules/sites.ts'

/** One `listen` line for TCP. */
export interface Listen {
  /** `0.0.0.0` and `::` stand for all */
  readonly address: string
  readonly port: number
  readonly options: readonly string[]
  /** whether its server comes before the sites */
  readonly isEarly: boolean
  /** `file:line` */
  readonly place: string
}

interface Name {
  readonly text: string
  readonly ports: readonly number[]
  readonly line: Line
}

/** An expression that matches these is a default server by other means. */
const ANY_NAMES = ['x7.unlikely-name.invalid', 'q.z']

export class Neighbours {
  readonly listens: readonly Listen[]
  /** those of `stream {}` and `mail {}` */
  readonly otherListens: readonly Listen[]
  readonly includesSites: boolean
  /** A folder all of whose files `http {}` includes, the last one; as its line has it. */
  readonly lastFolder: string | undefined
  /** the lines of `http {}` */
  readonly http: readonly Line[]
  readonly poolUses: readonly PoolUse[]
  readonly keepsSlashes: boolean
  readonly names: readonly string[]
  readonly #exact = new Map<string, Name[]>()
  readonly #wide: (Name & { readonly overlaps: (name: string) => boolean })[] = []
  readonly #sites: Sites

  /** @param dump output of `nginx -T`, without the files of a generation */
  constructor(dump: string) {
    const isKept = (pattern: string): boolean => pattern.includes(`${COMPILED_LINK}/`)
    const top = readDump(dump, undefined, isKept)
    const http = called(top, 'http').flatMap(linesOf)
    const ours = http.findIndex(({ args }) => args[0]?.endsWith(SITES_INCLUDE))
    const servers = http.flatMap((line, at) =>
      line.name === 'server' ? { line, listens: this.#listensOf(line, at < ours) } : [],
    )
    const others = [...called(top, 'stream'), ...called(top, 'mail')].flatMap(within)
    this.#sites = new Sites(dump)
    this.http = http
    this.includesSites = ours >= 0
    this.lastFolder = lastFolderOf(dump)
    this.listens = servers.flatMap(({ listens }) => listens.map(each => this.#placed(each)))
    this.otherListens = called(others, 'listen').flatMap(line =>
      parseListen(line, true).map(each => this.#placed(each)),
    )
    this.poolUses = usesOfAll(poolLocations(top))
    this.keepsSlashes = flatten(http).some(
      ({ name, args }) => name === 'merge_slashes' && args[0] === 'off',
    )
    const names = servers.flatMap(({ line, listens }) => namesOf(line, listens))
    this.names = names.map(({ text }) => text)
    for (const name of names) this.#addName(name)
  }

  /** By name in lower case. Only lines without variables: the operator may delete one, and nginx would no longer start. */
  get plainHeaders(): Map<string, string> {
    const plain = called(this.http, 'add_header').filter(({ args }) => !`${args}`.includes('$'))
    const lines = new Map<string, string>()
    for (const { args } of plain) {
      const name = args[0]?.toLowerCase() ?? ''
      const line = `add_header ${args.map(unescaped).map(quoted).join(' ')};`
      lines.set(name, (lines.get(name) ?? '') + line)
    }
    return lines
  }

  /** Why a site cannot have this name on these ports; null: it can. */
  claimOn(name: string, ports: readonly number[]): string | null {
    const isNear = (each: Name) => each.ports.some(port => ports.includes(port))
    const same = this.#exact.get(name)?.find(isNear)
    if (same) return `your own server in ${this.#sites.placeOf(same.line)} has the name ${name}`
    const wide = this.#wide.find(each => isNear(each) && each.overlaps(name))
    if (wide === undefined) return null
    return `your own server in ${this.#sites.placeOf(wide.line)} has the name ${name} by ${wide.text.slice(0, 100)}. To let sites take such names, end that line with "# raft-nginx: intended"`
  }

  #listensOf(server: Line, isEarly: boolean): Unplaced[] {
    const lines = called(linesOf(server), 'listen')
    const own = lines.length > 0 ? lines : [{ ...server, args: ['80'] }]
    return own.flatMap(line => parseListen(line, isEarly))
  }

  #placed({ line, ...listen }: Unplaced): Listen {
    return { ...listen, place: this.#sites.placeOf(line) }
  }

  #addName(name: Name): void {
    const { text, line } = name
    const spellings = text.startsWith('.') ? [text.slice(1), `*${text}`] : [text]
    for (const each of spellings) this.#exact.set(each, [...(this.#exact.get(each) ?? []), name])
    const overlaps = overlapWith(spellings.at(-1) ?? '')
    if (overlaps && !this.#sites.isIntended(line)) this.#wide.push({ ...name, overlaps })
  }
}

type Unplaced = Omit<Listen, 'place'> & { readonly line: Line }

function parseListen(line: Line, isEarly: boolean): Unplaced[] {
  const [text = '', ...options] = line.args
  if (text.startsWith('unix:') || options.includes('quic') || options.includes('udp')) return []
  const [, host = '', port = '80'] = /^(?:(\[.*\]|\d*[^:\d][^:]*)(?::|$))?(\d+)?$/.exec(text) ?? []
  return [{ address: addressOf(host), port: Number(port), options, isEarly, line }]
}

export function addressOf(host: string): string {
  const address = host.replace(/[[\]]/g, '')
  if (isIPv6(address)) return new SocketAddress({ address, family: 'ipv6' }).address
  return host === '' || host === '*' ? '0.0.0.0' : host === 'localhost' ? '127.0.0.1' : host
}

function namesOf(server: Line, listens: readonly Unplaced[]): Name[] {
  const ports = listens.map(({ port }) => port)
  return called(linesOf(server), 'server_name').flatMap(line =>
    line.args.map(unescaped).map(arg => {
      return { text: arg.startsWith('~') ? arg : arg.toLowerCase(), ports, line }
    }),
  )
}

/** Whether a name of a site would take requests from this wildcard or expression. Null: it is neither. */
function overlapWith(text: string): ((name: string) => boolean) | null {
  if (text.startsWith('*.')) return name => name.endsWith(text.slice(1))
  if (text.endsWith('.*')) return name => name.startsWith('*') || name.startsWith(text.slice(0, -1))
  if (!text.startsWith('~')) return null
  const source = text
    .slice(1)
    .replace(/\(\?(?:P?<\w+>|'\w+')/g, '(')
    .replace(/^\(\?i\)/, '')
  const expression = parsedOrNull(() => new RegExp(source, 'i'))
  if (expression === null || ANY_NAMES.every(name => expression.test(name))) return null
  const plain = source.replaceAll('\\', '').toLowerCase()
  const labels = ['a', '1', 'www', 'a.a', ...(plain.match(/[a-z0-9-]+/g) ?? [])]
  return name =>
    name.startsWith('*')
      ? plain.includes(name.slice(1)) || labels.some(each => expression.test(each + name.slice(1)))
      : expression.test(name)
}

function lastFolderOf(dump: string): string | undefined {
  const http = called(
    readDump(dump, undefined, () => true),
    'http',
  ).flatMap(linesOf)
  const folders = called(http, 'include').flatMap(
    ({ args }) => /^([^*?[]+)\/\*(?:\.conf)?$/.exec(args[0] ?? '')?.[1] ?? [],
  )
  // Config sync replaces its folder.
  return folders.findLast(folder => !/(?:^|\/)raft-(?:structure|compiled)\b/.test(folder))
}
