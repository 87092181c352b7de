/** How messages and commands write numbers, sizes and lists. */

const MIB = 2 ** 20
const NAMES_MAX = 5
/** Longer lists of lines are cut. */
export const LINES_MAX = 10

/** Formats a whole number, such as `1,000`. Unlike `toLocaleString`, it loads no locale data into memory. */
export function thousands(count: number): string {
  return String(count).replace(/\B(?=(?:\d{3})+$)/g, ',')
}

/** Such as `1 key` or `3 keys`. */
export function countOf(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`
}

/** Such as `12 KiB` or `64 MiB`, rounded up. */
export function sizeText(bytes: number): string {
  const isLarge = bytes >= 10 * MIB || (bytes > 0 && bytes % MIB === 0)
  return isLarge ? `${Math.ceil(bytes / MIB)} MiB` : `${Math.ceil(bytes / 1024)} KiB`
}

/** Such as `a, b, c, d, e and 995 more`. @param others how many more there are than `names` has */
export function namesText(names: readonly string[], others = 0, max = NAMES_MAX): string {
  const more = Math.max(0, names.length - max) + others
  return names.slice(0, max).join(', ') + (more > 0 ? ` and ${thousands(more)} more` : '')
}

/** The first lines, and a line such as `and 995 more`. @param others how many more there are than `lines` has */
export function firstLines(lines: readonly string[], max = LINES_MAX, others = 0): string[] {
  const more = Math.max(0, lines.length - max) + others
  return [...lines.slice(0, max), ...(more > 0 ? [`and ${thousands(more)} more`] : [])]
}
