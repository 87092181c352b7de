/**
 * What is in the operator's nginx: one typed model of the output of `nginx -T`. No I/O.
 *
 *     syntax.ts, dump.ts   text -> directives, with included files in place
 *     server.ts            a `server` block: listen.ts, server-name.ts, location.ts
 *     includes.ts          which `include` directives are ours
 *
 * Servers, listens and locations are directives with further fields, so each has its file and line. No code outside this folder
 * reads the arguments of `listen`, `server_name` or `location`. test/nginx/config compares the model with a real nginx.
 */
import { lowerBound } from '../../lib/pure/lower-bound.ts'
import { expandIncludes, filesOfDump } from './dump.ts'
import { isCompiledPattern, isSnippetPattern, usesRules } from './includes.ts'
import { type Listen, parseListen } from './listen.ts'
import { parseServer, type Server } from './server.ts'
import { childrenOf, type Directive, flatten, named } from './syntax.ts'

/** At the end of a line, it keeps that line out of the findings. */
const INTENDED = /#\s*raft-nginx:\s*intended\b/
const EMPTY_HTTP: Directive = { name: 'http', args: [], file: '', start: 0, end: 0, block: [] }

/** The configuration, with some `include` directives left as they are. */
export interface ConfigTree {
  readonly http: Directive
  readonly servers: readonly Server[]
  /** those of `stream {}` and `mail {}` */
  readonly otherListens: readonly Listen[]
}

/** Our snippets for servers and locations stay `include` directives, so their version does not matter. */
export class HostNginx implements ConfigTree {
  readonly http: Directive
  readonly servers: readonly Server[]
  readonly otherListens: readonly Listen[]
  readonly serversWithRules: readonly Server[]
  /** text by path, the main file first */
  readonly files: ReadonlyMap<string, string>
  /** False: a compiler is going to replace the compiled files. */
  readonly isFinal: boolean
  #expanded: ConfigTree | null = null
  #main: readonly Directive[] | null = null
  /** by file, the offsets of its line breaks */
  readonly #lineBreaks = new Map<string, readonly number[]>()

  /** @param dump output of `nginx -T` */
  constructor(dump: string, { isFinal = false } = {}) {
    this.files = filesOfDump(dump)
    this.isFinal = isFinal
    const { http, servers, otherListens } = readTree(this.files, isSnippetPattern)
    this.http = http
    this.servers = servers
    this.otherListens = otherListens
    this.serversWithRules = servers.filter(usesRules)
  }

  /** What a generation must fit into: our snippets are expanded, and the compiled files stay `include` directives. */
  get expanded(): ConfigTree {
    this.#expanded ??= readTree(this.files, isCompiledPattern)
    return this.#expanded
  }

  /** The directives of the main file, with the included ones. */
  get main(): readonly Directive[] {
    this.#main ??= expandIncludes(this.files, isSnippetPattern)
    return this.#main
  }

  /** The arguments of the `include` directives that the main file has directly in `http {}`. */
  get httpIncludes(): string[] {
    const unexpanded = expandIncludes(this.files, () => true)
    const [http] = named(unexpanded, 'http')
    return named(http?.block ?? null, 'include').map(({ args }) => args[0] ?? '')
  }

  /** `file:line` */
  positionOf(directive: Directive): string {
    return `${directive.file}:${this.lineOf(directive)}`
  }

  /** A binary search: a generated file may have thousands of servers with the same mistake. */
  lineOf({ file, end }: Directive): number {
    const breaks =
      this.#lineBreaks.get(file) ??
      Array.from((this.files.get(file) ?? '').matchAll(/\n/g), ({ index }) => index)
    this.#lineBreaks.set(file, breaks)
    return lowerBound(breaks, end) + 1
  }

  /** Whether its line ends with the comment `# raft-nginx: intended`. */
  isIntended({ file, end }: Directive): boolean {
    const text = this.files.get(file) ?? ''
    const lineEnd = text.indexOf('\n', end)
    return INTENDED.test(text.slice(end, lineEnd < 0 ? undefined : lineEnd))
  }
}

function readTree(
  files: ReadonlyMap<string, string>,
  isKept: (pattern: string) => boolean,
): ConfigTree {
  const top = expandIncludes(files, isKept)
  const [http = EMPTY_HTTP] = named(top, 'http')
  const others = [...named(top, 'stream'), ...named(top, 'mail')].flatMap(childrenOf)
  return {
    http,
    servers: named(http.block, 'server').map(parseServer),
    otherListens: named(flatten(others), 'listen').flatMap(parseListen),
  }
}
