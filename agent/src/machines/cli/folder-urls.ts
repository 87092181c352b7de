/** Finds `FIELD: new URL('./FOLDER', import.meta.url)` in the code of a source file, but not in its comments and strings. */
import { parse, type Token, tokenizer, tokTypes } from 'acorn'
import { asJavaScript, IMPORT_META, SYNTAX } from './source-syntax.ts'

export interface FolderUrl {
  /** The place of `new URL(…)` in the source. */
  readonly start: number
  readonly end: number
  /** The URL's first argument. */
  readonly folder: string
}

const CANDIDATE = /\bnew\s+(?:\w+\.)?URL(?=\s*\()/g
const TAG = 'raftNginxUrlAt'
const AFTER_FOLDER = [',', IMPORT_META, '.', 'url', ')']

/**
 * Removing the types moves all code. So each candidate first gets its place as its name.
 * @param field the name of a property or variable
 */
export async function folderUrls(
  source: string,
  path: string,
  field: string,
): Promise<FolderUrl[]> {
  const tagged = source.replace(CANDIDATE, (_, start) => `new ${TAG}${start}`)
  if (tagged === source || !source.includes(field)) return []
  const words = wordsOf(await asJavaScript(tagged, path))
  const isField = new RegExp(`\\b${field}$`)
  const found = words.flatMap((word, at) => {
    if (!word.startsWith(TAG)) return []
    const [name = '', sign] = words.slice(Math.max(at - 3, 0), at)
    // esbuild adds a number to a variable that hides another of the same name.
    const written = source.includes(name) ? name : name.replace(/\d+$/, '')
    if (!isField.test(written) || (sign !== ':' && sign !== '=')) return []
    if (!AFTER_FOLDER.every((expected, each) => words[at + 3 + each] === expected)) return []
    return urlAt(source, Number(word.slice(TAG.length))) ?? []
  })
  return found.sort((a, b) => a.start - b.start)
}

/** The tokens as text. Strings and templates lose their quotes. */
function wordsOf(code: string): string[] {
  const tokens: Token[] = []
  parse(code, { ...SYNTAX, onToken: tokens })
  return tokens.filter(({ type }) => type !== tokTypes.backQuote).map(token => textOf(token, code))
}

/** Returns null unless the arguments have exactly one string. */
function urlAt(source: string, start: number): FolderUrl | null {
  const rest = source.slice(start)
  const strings: string[] = []
  let depth = 0
  for (const token of tokenizer(rest, SYNTAX)) {
    const { type, end } = token
    if (type === tokTypes.string || type === tokTypes.template) strings.push(textOf(token, rest))
    if (type === tokTypes.parenL) depth += 1
    if (type !== tokTypes.parenR) continue
    depth -= 1
    if (depth > 0) continue
    const [folder] = strings
    return folder && strings.length === 1 ? { start, end: start + end, folder } : null
  }
  return null
}

function textOf({ type, start, end }: Token, code: string): string {
  return type === tokTypes.string ? code.slice(start + 1, end - 1) : code.slice(start, end)
}
