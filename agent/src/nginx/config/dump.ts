/** Reads the output of `nginx -T`: all files of a configuration, the main one first. */
import { posix } from 'node:path'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { type Directive, flatten, isComplete, named, parseDirectives, unescaped } from './syntax.ts'

/** nginx prints this line, the file, and a line break. */
const HEADING = /^# configuration file (.+):\r?\n/gm

/**
 * People paste the output of `nginx -T` into their files, with its headings. This gives those comments a capital letter, so
 * that only nginx's own headings are left for `filesOfDump`. All offsets and line numbers stay.
 * @param textOf reads a file on the host that has made the dump. Without it, the `include` lines decide
 */
export function withoutPastedHeadings(
  output: string,
  textOf: (path: string) => string | null = () => null,
): string {
  const printed = new Set<string>()
  const patterns = new Set<string>()
  let folder = ''
  // The file that is being printed. Its end is known if it could be read.
  let start = 0
  let end: number | null = null
  const beginsFile = (path: string, offset: number): boolean => {
    if (printed.size === 0) return true
    if (end !== null) return offset >= end
    const before = output.slice(start, offset)
    if (before === '' || printed.has(path) || !isComplete(before)) return false
    const own = includesOf(before, folder)
    return [...own, ...patterns].some(pattern => filesMatching([normalized(path)], pattern).length)
  }
  return output.replace(HEADING, (heading: string, path: string, offset: number) => {
    if (!beginsFile(path, offset)) return heading.replace('c', 'C')
    if (printed.size === 0) folder = folderOf(path)
    for (const pattern of includesOf(output.slice(start, offset), folder)) patterns.add(pattern)
    printed.add(path)
    start = offset + heading.length
    const text = textOf(path)
    const fileEnd = start + (text?.length ?? 0) + 1
    const isAsRead = text !== null && output.slice(start, fileEnd) === `${text}\n`
    end = isAsRead ? fileEnd : null
    return heading
  })
}

/** The absolute patterns of a file's `include` lines. */
function includesOf(text: string, folder: string): string[] {
  const lines = text.includes('include') ? named(flatten(parseDirectives(text)), 'include') : []
  return lines.map(({ args: [pattern = ''] }) => absolutePattern(pattern, folder))
}

/** Text by path. @param output from `withoutPastedHeadings` */
export function filesOfDump(output: string): ReadonlyMap<string, string> {
  const parts = output.split(HEADING)
  const files = new Map<string, string>()
  for (let at = 1; at < parts.length; at += 2)
    files.set(normalized(parts[at] ?? ''), parts[at + 1] ?? '')
  return files
}

/**
 * The directives of the main file, with those of the included files in place of each `include`.
 * @param files from `filesOfDump`
 * @param isKept by its argument, whether an `include` stays as it is
 */
export function expandIncludes(
  files: ReadonlyMap<string, string>,
  isKept: (pattern: string) => boolean = () => false,
): Directive[] {
  const [main = ''] = files.keys()
  const folder = folderOf(main)
  const expanded = new Map<string, Directive[]>()
  const read = (file: string): Directive[] => {
    if (!expanded.has(file)) {
      // A file that includes itself finds it empty.
      expanded.set(file, [])
      expanded.set(file, expand(parseDirectives(files.get(file) ?? '', file)))
    }
    return expanded.get(file) ?? []
  }
  const expand = (block: readonly Directive[]): Directive[] =>
    block.flatMap(directive => {
      const { name, args, block: inner } = directive
      const [pattern = ''] = args
      if (name !== 'include' || isKept(pattern))
        return inner === null ? directive : { ...directive, block: expand(inner) }
      return filesMatching(files, absolutePattern(pattern, folder)).flatMap(read)
    })
  return read(main)
}

function folderOf(path: string): string {
  return path.slice(0, path.lastIndexOf('/') + 1)
}

/** @param argument of `include` */
function absolutePattern(argument: string, folder: string): string {
  return normalized(argument.startsWith('/') ? unescaped(argument) : folder + unescaped(argument))
}

function normalized(path: string): string {
  return posix.resolve('/', path)
}

/** Whether nginx takes this argument of `include` as a pattern. */
export function hasWildcard(path: string): boolean {
  return /[*?[]/.test(path)
}

/** As glob(3) finds them: sorted, and a wildcard does not match the dot at the start of a name. */
export function filesMatching(
  files: ReadonlyMap<string, unknown> | readonly string[],
  glob: string,
): string[] {
  if (!hasWildcard(glob))
    return ('has' in files ? files.has(glob) : files.includes(glob)) ? [glob] : []
  const source = glob.split('/').map(nameSource).join('/')
  const pattern = parsedOrNull(() => new RegExp(`^${source}$`))
  const paths = 'has' in files ? [...files.keys()] : files
  return paths.filter(path => pattern?.test(path)).sort()
}

const POSIX_CLASSES: Readonly<Record<string, string>> = {
  digit: '0-9',
  lower: 'a-z',
  upper: 'A-Z',
  alpha: 'A-Za-z',
  alnum: '0-9A-Za-z',
}

/** A regular expression for one name of a pattern. */
function nameSource(name: string): string {
  const source = name.replace(/\[(?:\[:\w+:\]|[^\]])+\]|\\?\W/g, part => {
    if (part === '*') return '[^/]*'
    if (part === '?') return '[^/]'
    if (part.length <= 2) return `\\${part.at(-1)}`
    const set = part.replace(/\[:(\w+):\]/g, (_, kind: string) => POSIX_CLASSES[kind] ?? '')
    return `(?!/)${set.replace('[!', '[^')}`
  })
  return /^[*?[]/.test(name) ? `(?!\\.)${source}` : source
}
