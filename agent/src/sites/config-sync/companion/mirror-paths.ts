/** Makes the paths in a file lead into the mirror of nginx's folder, in which the companion tests a push. */

import { join, resolve } from 'node:path'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { type FileArgument, fileArgumentOf } from '../../../nginx/config/file-arguments.ts'
import { argumentSpans, flatten, parseDirectives } from '../../../nginx/config/syntax.ts'
import { IMPORTS } from '../../../nginx/script-imports.ts'

export interface Mirror {
  readonly directory: string
  /** nginx's prefix, which stays the same in the test. */
  readonly prefix: string
  /** The relative name of a path in the mirror; null if the mirror lacks it. */
  nameOf(path: string): string | null
}

/** @param text has one character for each byte of the file */
export function withMirrorPaths(file: string, text: string, mirror: Mirror): string {
  const moved = (name: string): string => {
    const inside = name.startsWith('/') ? mirror.nameOf(name) : null
    return inside === null ? name : join(mirror.directory, inside)
  }
  if (text.includes('\0')) return text
  if (/\.m?js$/.test(file)) return text.replace(IMPORTS.njs, moved)
  const isRuleSet = /^[ \t]*(?:Include|Sec[A-Z]\w+)[ \t]/m.test(text)
  return isRuleSet ? text.replace(IMPORTS.modsecurity, moved) : withMirrorArguments(text, mirror)
}

function withMirrorArguments(text: string, mirror: Mirror): string {
  const parts: string[] = []
  let offset = 0
  for (const directive of parsedOrNull(() => flatten(parseDirectives(text))) ?? []) {
    const argument = fileArgumentOf(directive)
    if (argument?.role !== 'reads' && argument?.role !== 'searches') continue
    const moved = inMirror(directive.args[argument.index] ?? '', argument, mirror)
    const span = argumentSpans(text, directive)[argument.index]
    if (moved === null || span === undefined) continue
    parts.push(text.slice(offset, span.start), moved)
    offset = span.end
  }
  return parts.join('') + text.slice(offset)
}

/** Null if the argument can stay. */
function inMirror(word: string, { base }: FileArgument, mirror: Mirror): string | null {
  if (base === 'folder' && !word.startsWith('/')) return null
  const name = mirror.nameOf(resolve(mirror.prefix, word))
  if (name === null) return null
  return base === 'folder' ? name || '.' : join(mirror.directory, name)
}
