/** The operator's servers, as `nginx -T` shows them. Our snippets stay `include` lines, so their version does not matter. */
import { filesOfDump, type PlacedDirective, readDump } from '../../lib/nginx-dump.ts'
import { FINDING_CHARS_MAX, type Finding } from './findings.ts'

export type Line = PlacedDirective

/** Those for servers and locations. The others lead to the compiled files. */
const SNIPPET =
  /(?:^|\/)snippets\/raft-nginx\/(rules(?!-http|-pools)[\w-]*|pool[\w-]*|acme-challenge|server|traffic(?:-only)?)\.conf$/
const NO_STEPS = ['base', 'agent', 'answer']
/** At the end of a line, it keeps that line out of the findings. */
const INTENDED = /#\s*raft-nginx:\s*intended\b/

export class Sites {
  /** the lines of `http {}`, without the servers */
  readonly http: readonly Line[]
  readonly allServers: readonly Line[]
  /** those that apply rules, or ask the allow list */
  readonly servers: readonly Line[]
  /** the output of `nginx -T` */
  readonly dump: string
  /** False: a compiler is going to replace the compiled files in it. */
  readonly isFinal: boolean
  readonly #files: ReadonlyMap<string, string>
  /** by file, the offsets of its line breaks */
  readonly #breaks = new Map<string, readonly number[]>()

  /** @param dump output of `nginx -T` */
  constructor(dump: string, { isFinal = false } = {}) {
    const isKept = (pattern: string): boolean => SNIPPET.test(pattern)
    this.dump = dump
    this.isFinal = isFinal
    this.#files = filesOfDump(dump)
    const http = called(readDump(dump, undefined, isKept), 'http').flatMap(linesOf)
    this.http = http.filter(({ name }) => name !== 'server')
    this.allServers = called(http, 'server')
    this.servers = this.allServers.filter(server =>
      within(server).some(line => stepOf(line) !== null || asksAllowList(line)),
    )
  }

  /** `file:line` */
  placeOf(line: Line): string {
    return `${line.file}:${this.#numberOf(line)}`
  }

  isIntended(line: Line): boolean {
    const text = this.#files.get(line.file) ?? ''
    const end = text.indexOf('\n', line.end)
    return INTENDED.test(text.slice(line.end, end < 0 ? undefined : end))
  }

  /** None if the operator has marked the line as intended. */
  finding(at: Line, texts: Omit<Finding, 'file' | 'line'>): Finding[] {
    if (this.isIntended(at)) return []
    const cut = (words: string): string => words.slice(0, FINDING_CHARS_MAX)
    const [file, problem, remedy] = [cut(at.file), cut(texts.problem), cut(texts.remedy)]
    return [{ topic: texts.topic, file, line: this.#numberOf(at), problem, remedy }]
  }

  /** A generated file may have thousands of servers with the same mistake. */
  #numberOf({ file, end }: Line): number {
    const breaks =
      this.#breaks.get(file) ??
      Array.from((this.#files.get(file) ?? '').matchAll(/\n/g), ({ index }) => index)
    this.#breaks.set(file, breaks)
    let [low, high] = [0, breaks.length]
    while (low < high) {
      const middle = (low + high) >> 1
      if ((breaks[middle] as number) < end) low = middle + 1
      else high = middle
    }
    return low + 1
  }
}

export function linesOf(parent: Line): readonly Line[] {
  return parent.block ?? []
}

export function called(lines: readonly Line[], name: string): Line[] {
  return lines.filter(line => line.name === name)
}

/** All lines in its block, at any depth. */
export function within(parent: Line): Line[] {
  return linesOf(parent).flatMap(line => [line, ...within(line)])
}

/** The name of the snippet of ours that the line includes, without `.conf`. */
export function snippetOf({ name, args }: Line): string | null {
  return (name === 'include' && SNIPPET.exec(args[0] ?? '')?.[1]) || null
}

/** The kind of rule that the line applies; `all` for rules.conf. */
export function stepOf(line: Line): string | null {
  const match = /^rules(?:-([a-z]+))?$/.exec(snippetOf(line) ?? '')
  const kind = match && (match[1] ?? 'all')
  return kind === null || NO_STEPS.includes(kind) ? null : kind
}

function asksAllowList({ args }: Line): boolean {
  return args.some(word => /\$\{?raft_(?:allowed|stranger)\b/.test(word))
}

/** The port of a `listen` line, as `$server_port` has it. */
export function portOf({ args: [address = ''] }: Line): string {
  return address.startsWith('unix:') ? '' : (/(?:^|:)(\d+)$/.exec(address)?.[1] ?? '80')
}

export function portsOf(server: Line): string[] {
  const ports = called(linesOf(server), 'listen').map(portOf)
  return ports.length === 0 ? ['80'] : ports
}

/** The line as the operator may have written it, for a message. */
export function shown({ name, args }: Line): string {
  const text = [name, ...args].join(' ')
  return `"${text.length > 80 ? `${text.slice(0, 80)}…` : text}"`
}
