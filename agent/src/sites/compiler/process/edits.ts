/** Whether the operator's files differ from those that nginx has loaded. Pure. */
import { type Directive, parseDirectives, unescaped } from '../../../nginx/config/syntax.ts'

/** A digest of each file, by its path. */
export type Digests = Readonly<Record<string, string>>

/** Equal for texts that differ only in comments, layout and quoting. Empty: the file has no directives. */
export function meaningOf(text: string): string {
  const directives = parseDirectives(text)
  return directives.length === 0 ? '' : JSON.stringify(directives.map(valuesOf))
}

function valuesOf({ name, args, block, lua }: Directive): unknown[] {
  return [[name, ...args].map(unescaped), lua ?? block?.map(valuesOf) ?? null]
}

/** The first file that only one of them has, or that differs. */
export function differingFile(one: Digests, other: Digests): string | null {
  if (one === other) return null
  const paths = [...Object.keys(one), ...Object.keys(other)]
  return paths.find(path => one[path] !== other[path]) ?? null
}

/**
 * What counts as loaded, if files were written between a load and our first look at it. Nobody knows what nginx has read in
 * those, so they count as they were at the load before.
 * @param written files and folders
 */
export function presumedLoaded(
  present: Digests,
  earlier: Digests,
  written: readonly string[],
): Digests {
  const wasWritten = (path: string) => written.includes(path)
  const wasRemoved = (path: string) =>
    !(path in present) && written.some(folder => path.startsWith(`${folder}/`))
  return Object.fromEntries([
    ...Object.entries(present).filter(([path]) => !wasWritten(path)),
    ...Object.entries(earlier).filter(([path]) => wasWritten(path) || wasRemoved(path)),
  ])
}
