/** The limit for nesting in what users send. A parser needs memory for each level, and code that walks its result needs stack. */

/** For JSON, TOML and nginx's syntax. */
export const NESTING_MAX = 64

/** For JSON files with a state machine's data. The export of a state in memory has up to three levels for each of the state's own. */
export const DATA_NESTING_MAX = 2000

export function tooDeepText(levels: number): string {
  return `is nested more than ${levels} levels deep`
}

/**
 * Counts the brackets of a JSON text, which need not be valid. Call it before `JSON.parse`.
 * @throws Error if they are nested too deeply
 */
export function requireShallowJson(text: string, levels: number = NESTING_MAX): void {
  let depth = 0
  let isInString = false
  for (let at = 0; at < text.length; at++) {
    const character = text[at]
    if (character === '"') isInString = !isInString
    else if (isInString) at += Number(character === '\\')
    else if (character === ']' || character === '}') depth = Math.max(0, depth - 1)
    else if ((character === '[' || character === '{') && ++depth > levels)
      throw new TooDeep(`the JSON ${tooDeepText(levels)}`)
  }
}

export class TooDeep extends Error {}
