/**
 * Reads the `[[redirects]]` tables of `netlify.toml` for `raft-nginx redirect import`. Each table
 * means the same as a line of Netlify's file `_redirects`, so it is turned into the words of such a
 * line, which lines.ts converts.
 */

import { parse } from 'smol-toml'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { NESTING_MAX, tooDeepText } from '../../../lib/pure/nesting.ts'
import { isRecord } from '../../model/sites/options/value-types.ts'
import { netlifyRedirects } from './lines.ts'
import { type ParsedFile, quoted, type Redirect, tryConvertLine } from './redirect.ts'

/** Each part of a key such as `a.b.c` is a table, and the parser's own limit does not count them. */
const LONG_DOTTED_KEY = new RegExp(String.raw`(?:^|[{,[])(?:[\w"' \t-]+\.){${NESTING_MAX}}`, 'm')

/** Converts one table, and throws if it has a field that our rules cannot express. */
function redirectsOf(table: unknown): Redirect[] {
  const {
    from,
    to,
    status = 301,
    force = false,
    query = {},
    ...rest
  } = isRecord(table) ? table : {}
  const [unsupported] = Object.keys(rest)
  if (unsupported !== undefined)
    throw new Error(
      `${quoted(unsupported)} is not supported; write this rule in nginx's configuration`,
    )
  if (typeof from !== 'string' || typeof to !== 'string') throw new Error('needs "from" and "to"')
  if (typeof force !== 'boolean') throw new Error('"force" must be true or false')
  if (!isRecord(query)) throw new Error('"query" must be a table such as {id = ":id"}')

  const parameters = Object.entries(query).map(([name, value]) => `${name}=${value}`)
  return netlifyRedirects([from, ...parameters, to, `${status}${force ? '!' : ''}`])
}

/** @throws Error if the file is not valid TOML */
export function readNetlifyToml(text: string): ParsedFile {
  const tooDeep = new Error(`the TOML ${tooDeepText(NESTING_MAX)}`)
  if (LONG_DOTTED_KEY.test(text)) throw tooDeep
  let settings: ReturnType<typeof parse>
  try {
    settings = parse(text, { maxDepth: NESTING_MAX })
  } catch (error) {
    throw messageOf(error).includes('excessively nested') ? tooDeep : error
  }
  const { redirects = [], ...otherSettings } = settings

  // The parser reports no positions, so the line of each table is found by its heading.
  const startLines = text
    .split('\n')
    .flatMap((line, index) => (/^\s*\[\[ *redirects *\]\]/.test(line) ? index + 1 : []))
  const tables: unknown[] = [redirects].flat()
  const lines = tables.map((table, index) => {
    const place =
      startLines.length === tables.length ? `line ${startLines[index]}` : `entry ${index + 1}`
    // `tryConvertLine` catches an error, and keeps it as the error of this table alone.
    return tryConvertLine(place, [JSON.stringify(table)], () => redirectsOf(table))
  })

  const names = Object.keys(otherSettings).slice(0, 20)
  const notes = [
    'without "force", Netlify redirects only paths that have no file; the imported rules redirect even if the file exists',
    ...(names.length === 0 ? [] : [`settings that are not imported: ${names.join(', ')}`]),
  ]
  // `firstWins` says that Netlify uses the first of two redirects with the same source.
  return { tool: 'Netlify', firstWins: true, lines, notes }
}
