/** Reads nginx's configuration from the disk, where `nginx -T` is too slow or the files are about to change. */

import { existsSync, readFileSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { namesInFolder } from '../lib/os/quiet-reads.ts'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { filesMatching, hasWildcard } from './config/dump.ts'
import { type Directive, flatten, named, parseDirectives, unescaped } from './config/syntax.ts'

/** Texts that are about to replace files, by path. */
type Edited = ReadonlyMap<string, string>

const UNEDITED: Edited = new Map()

/** The existing paths that an absolute pattern matches, sorted. */
export function pathsMatching(pattern: string): string[] {
  if (!hasWildcard(pattern)) return existsSync(pattern) ? [pattern] : []
  const name = basename(pattern)
  return pathsMatching(dirname(pattern)).flatMap(folder => {
    const names = namesInFolder(folder)
    const found = hasWildcard(name) ? filesMatching(names, name) : [name]
    return found.map(each => join(folder, each)).filter(existsSync)
  })
}

/**
 * The values of a directive outside of all blocks, such as `pid`. It may be in an included file.
 * @throws Error if the main file cannot be read
 */
export function mainArguments(
  mainFile: string,
  wanted: string,
  edited: Edited = UNEDITED,
): string[] | undefined {
  const isRelevant = (text: string) => text.includes(wanted) || text.includes('include')
  const files = walk(mainFile, edited, (text, path) =>
    isRelevant(text) ? mainLines(text, path) : [],
  )
  for (const { directives } of files) {
    const [found] = named(directives, wanted)
    if (found !== undefined) return found.args.map(unescaped)
  }
  return undefined
}

/** Text by path, the main file first, as in `filesOfDump`. */
export function readConfigFiles(mainFile: string, edited: Edited): Map<string, string> {
  const files = walk(mainFile, edited, text =>
    text.includes('include') ? flatten(parseDirectives(text)) : [],
  )
  return new Map(Array.from(files, ({ path, text }) => [path, text]))
}

/** By path. The pid file is looked up every few seconds, and the main file may hold a large table. */
const lastMainLines = new Map<string, { text: string; lines: readonly Directive[] }>()

function mainLines(text: string, path: string): readonly Directive[] {
  const last = lastMainLines.get(path)
  if (last?.text === text) return last.lines
  const lines = parseDirectives(text, path).filter(({ block }) => block === null)
  lastMainLines.set(path, { text, lines })
  return lines
}

/** Yields the main file with the directives that `select` finds, and then the files that their `include` lines lead to. */
function* walk(
  mainFile: string,
  edited: Edited,
  select: (text: string, path: string) => readonly Directive[],
): Generator<{ path: string; text: string; directives: readonly Directive[] }> {
  const paths = new Set([mainFile])
  for (const path of paths) {
    const read = () => readFileSync(path, 'utf8')
    const text = edited.get(path) ?? (path === mainFile ? read() : parsedOrNull(read)) ?? ''
    const directives = select(text, path)
    yield { path, text, directives }
    for (const directive of named(directives, 'include')) {
      const pattern = resolve(dirname(mainFile), unescaped(directive.args[0] ?? ''))
      for (const found of [...pathsMatching(pattern), ...filesMatching(edited, pattern)])
        paths.add(found)
    }
  }
}
