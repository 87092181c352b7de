/** Reads the output of `nginx -T`: all files of a configuration, the main one first. */
import { type Directive, parseDirectives } from './syntax.ts'

/** Text by path. */
export function filesOfDump(output: string): ReadonlyMap<string, string> {
  const parts = output.split(/^# configuration file (.+):\n/m)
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
  const folder = main.slice(0, main.lastIndexOf('/') + 1)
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
        return { ...directive, block: inner && expand(inner) }
      const absolute = normalized(pattern.startsWith('/') ? pattern : folder + pattern)
      return filesMatching(files, absolute).flatMap(read)
    })
  return read(main)
}

function normalized(path: string): string {
  const names: string[] = []
  for (const name of path.split('/')) {
    if (name === '..') names.pop()
    else if (name !== '' && name !== '.') names.push(name)
  }
  return `/${names.join('/')}`
}

/** @param glob an absolute argument of `include` */
export function filesMatching(files: ReadonlyMap<string, string>, glob: string): string[] {
  if (files.has(glob)) return [glob]
  const source = glob.replace(/\[[^\]]+\]|[^\w/]/g, part => {
    if (part.length > 1) return part.replace('[!', '[^')
    return part === '*' ? '[^/]*' : part === '?' ? '[^/]' : `\\${part}`
  })
  const pattern = new RegExp(`^${source}$`)
  return [...files.keys()].filter(file => pattern.test(file))
}
