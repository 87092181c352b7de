/** nginx must read the sites after the operator's own servers: the first server of a port is its default. */

import { dirname, relative, resolve } from 'node:path'
import { expandIncludes } from './config/dump.ts'
import { COMPILED_LINK, isCompiledPattern } from './config/includes.ts'
import { childrenOf, type Directive, named, parseDirectives } from './config/syntax.ts'

export const SITES_INCLUDE = `${COMPILED_LINK}/sites*.conf`
/** The compiler writes it into the last folder that `http {}` includes, unless the configuration has the line. */
export const SITES_LINE_FILE = 'zzz-raft-nginx-sites.conf'
/** For the quotes, see `quotedInclude` in compiler/output/directives.ts. */
export const SITES_LINE = `include "${SITES_INCLUDE}";`
const HEADING = '# Written by raft-nginx: its sites come after your own servers.'
export const SITES_LINE_TEXT = `${HEADING}\n${SITES_LINE}\n`
/** The same without quotes, as an installed host may still have it. */
export const UNQUOTED_SITES_LINE_TEXT = `${HEADING}\ninclude ${SITES_INCLUDE};\n`

/** Whether this is the text of that file, as any version writes it, or of the one for TCP and UDP sites. */
export function isSitesLineText(text: string): boolean {
  return [SITES_LINE_TEXT, UNQUOTED_SITES_LINE_TEXT, STREAM_LINE_TEXT].some(
    ours => ours.trim() === text.trim(),
  )
}

// How nginx reads the sites for TCP and UDP. It allows one `stream` block. So a generation has that block in one file, and its
// contents in another, for an operator who has a block already. A generation without such sites has neither file. No I/O.

export const STREAM_MODULE = 'ngx_stream_module.so'
export const STREAM_BLOCK_FILE = 'stream-block.conf'
export const STREAM_SITES_FILE = 'stream-sites.conf'

/** It belongs after all `load_module` lines and before `events`, because the file may load the module. */
export const STREAM_BLOCK_LINE = `include ${patternOf(STREAM_BLOCK_FILE)};`
export const STREAM_SITES_LINE = `include ${patternOf(STREAM_SITES_FILE)};`

/** The compiler writes it into a folder such as Debian's `modules-enabled`, when the first such site comes. */
export const STREAM_LINE_FILE = 'zzz-raft-nginx-streams.conf'
export const STREAM_LINE_TEXT = `# Written by raft-nginx: its sites for TCP and UDP.\n${STREAM_BLOCK_LINE}\n`

/** What the operator's configuration has of this. */
export interface StreamPlace {
  /** The operator's own `stream` block. */
  readonly ownBlock: Directive | undefined
  /** Whether it has the line that it needs. */
  readonly isIncluded: boolean
  readonly loadsModule: boolean
  /** A folder beside the main file, all of whose files nginx reads at the place for `STREAM_BLOCK_LINE`. */
  readonly folder: string | undefined
}

/** @param files text by path, the main file first */
export function streamPlaceOf(files: ReadonlyMap<string, string>): StreamPlace {
  const top = expandIncludes(files, isCompiledPattern)
  const [ownBlock] = named(top, 'stream')
  const includes = (lines: readonly Directive[], file: string): boolean =>
    named(lines, 'include').some(({ args }) => args[0]?.endsWith(patternOf(file)))
  return {
    ownBlock,
    isIncluded: ownBlock
      ? includes(childrenOf(ownBlock), STREAM_SITES_FILE)
      : includes(top, STREAM_BLOCK_FILE),
    loadsModule: named(top, 'load_module').some(({ args }) => args[0]?.endsWith(STREAM_MODULE)),
    folder: modulesFolderOf(files),
  }
}

function modulesFolderOf(files: ReadonlyMap<string, string>): string | undefined {
  const [[main, text] = ['', '']] = files
  const lines = parseDirectives(text)
  const beforeBlocks = lines.slice(0, Math.max(0, lines.findIndex(isBlock)))
  const last = beforeBlocks.findLast(({ name }) => name === 'include' || name === 'load_module')
  const folder = last?.name === 'include' && /^([^*?[]+)\/\*(?:\.conf)?$/.exec(`${last.args}`)?.[1]
  if (!folder) return undefined
  const path = resolve(dirname(main), folder)
  return /^(?:\.\.|raft-|$)/.test(relative(dirname(main), path)) ? undefined : path
}

function isBlock({ block }: Directive): boolean {
  return block !== null
}

/** nginx accepts a pattern that matches no file. */
function patternOf(file: string): string {
  return `${COMPILED_LINK}/${file.replace(/\.conf$/, '*.conf')}`
}
