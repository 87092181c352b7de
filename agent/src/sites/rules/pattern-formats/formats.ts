/**
 * The entry point of this folder: `readAnyFormat` detects the format of the file for `raft-nginx
 * redirect import`, and calls its reader. It tries, in this order, `netlify.toml`, JSON, the
 * line-based formats (Apache, nginx, Squarespace, Ghost, `_redirects`) and CSV. JSON and CSV are
 * read as tables, and the column titles tell which tool has exported them.
 */

import { basename } from 'node:path'
import { isRecord } from '../../model/sites/options/value-types.ts'
import { APACHE_LINE, readApache } from './apache.ts'
import { AKAMAI, CLOUDFLARE } from './cdns.ts'
import { BIGCOMMERCE, DRUPAL, GHOST, MAGENTO, RETOUR, TYPO3, WAGTAIL } from './cms.ts'
import type { FormatName } from './format-names.ts'
import { FIREBASE, HUBSPOT, VERCEL, VERCEL_BULK, WEBFLOW } from './hosts.ts'
import { hasNetlifySyntax, readCloudflarePages, readNetlify, readSquarespace } from './lines.ts'
import { hasRewrites, isMap, readRedirectMap, readRewrites } from './nginx-map.ts'
import { OWN_CSV, OWN_CSV_WITHOUT_TITLES, withTitlesChecked } from './plain.ts'
import type { ParsedFile } from './redirect.ts'
import { jsonToSheet, parseJson, readCsv, type TableFormat } from './sheet.ts'
import {
  RANK_MATH,
  REDIRECTION_CSV,
  REDIRECTION_JSON,
  SAFE_REDIRECT_MANAGER,
  YOAST,
} from './wordpress.ts'

export interface FileOptions {
  /** The file's path. Some formats are recognized by its name. */
  readonly file?: string
  readonly host?: string
  readonly format?: FormatName
  readonly ignoreColumn?: readonly string[]
}

/** These formats come as CSV or JSON. In each list, the first format that fits is used. */
const CSV_OR_JSON = [
  SAFE_REDIRECT_MANAGER,
  TYPO3,
  MAGENTO,
  HUBSPOT,
  AKAMAI,
  CLOUDFLARE,
  VERCEL_BULK,
]
const CSV_FORMATS = [
  ...CSV_OR_JSON,
  REDIRECTION_CSV,
  YOAST,
  RANK_MATH,
  DRUPAL,
  WAGTAIL,
  RETOUR,
  BIGCOMMERCE,
  WEBFLOW,
]
const JSON_FORMATS = [...CSV_OR_JSON, REDIRECTION_JSON, GHOST, FIREBASE, VERCEL, WEBFLOW]
/** Our own CSV format, `from,to,status`, with and without a header row. */
const OWN_FORMATS = [OWN_CSV, OWN_CSV_WITHOUT_TITLES]
/** Matches the title of the source column in any CSV format, and so finds the header row. */
const SOURCE_TITLE = new RegExp([...CSV_FORMATS, OWN_CSV].map(({ from }) => from.source).join('|'))

/** The table formats that `--format` can select. */
const FORMATS_BY_NAME: Partial<Record<FormatName, TableFormat>> = {
  cloudflare: CLOUDFLARE,
  webflow: WEBFLOW,
  'vercel-bulk': VERCEL_BULK,
}

/**
 * Detects the format of a file, and parses it. Errors of single rows are part of the result.
 * @throws Error if the file as a whole cannot be read
 */
export async function readAnyFormat(text: string, options: FileOptions): Promise<ParsedFile> {
  const { file = '', format, ignoreColumn = [] } = options
  if (/^[ \t]*\[\[ *redirects *\]\]/m.test(text) || basename(file) === 'netlify.toml')
    return (await import('./netlify-toml.ts')).readNetlifyToml(text)
  if (format === 'netlify') return readNetlify(text)
  if (format === 'cloudflare-pages') return readCloudflarePages(text)

  const lines = text
    .split('\n')
    .map(line => line.trim())
    .filter(line => line !== '' && !line.startsWith('#'))
  // firebase.json may have comments.
  const first = lines.find(line => !line.startsWith('//')) ?? ''
  if (first.startsWith('```')) throw new Error('the file is Markdown; remove the lines with ```')
  if (/^<\??[a-z!]/i.test(first) && !lines.some(line => APACHE_LINE.test(line)))
    throw new Error('the file is HTML or XML, which cannot be imported; save the redirects as CSV')
  if (/^(?:\{|\[\s*(?:$|[{\]]))/.test(first))
    return readJson(text.replace(/^[ \t]*\/\/.*/gm, ''), options)

  const readLines = format === undefined ? lineReaderFor(text, lines, options) : null
  if (readLines !== null) return readLines(text)

  // A sheet is the file as rows with titled columns.
  const sheet = await readCsv(text, SOURCE_TITLE)
  const formats = format === 'csv' ? OWN_FORMATS : [...CSV_FORMATS, ...OWN_FORMATS]
  const tableFormat =
    (format && FORMATS_BY_NAME[format]) ??
    formats.find(candidate => candidate.fits(sheet)) ??
    OWN_CSV
  // `withTitlesChecked` reports a header row whose titles no format knows.
  return tableFormat.read(withTitlesChecked(sheet), ignoreColumn)
}

async function readGhostYaml(text: string): Promise<ParsedFile> {
  return (await import('./ghost-yaml.ts')).readGhostYaml(text)
}

/**
 * Returns the reader for a line-based format, or null for CSV.
 * @param lines the file's lines, without empty lines and comments
 */
function lineReaderFor(text: string, lines: readonly string[], { file = '', host }: FileOptions) {
  const [first = ''] = lines
  if (lines.some(line => APACHE_LINE.test(line))) return () => readApache(text, host)
  if (hasRewrites(lines)) return readRewrites
  if (isMap(text)) return readRedirectMap
  if (/^[^\s,;]+?\s*->/.test(first)) return readSquarespace
  if (/^(?:---$|["']?30[12]["']?:)/.test(first)) return readGhostYaml
  return basename(file) === '_redirects' || hasNetlifySyntax(lines) ? readNetlify : null
}

/**
 * The WordPress plugin Redirection can switch off a whole group of redirects. This function sets
 * `enabled: false` in each entry of such a group.
 */
function disableGroups(entries: readonly unknown[], groups: unknown): void {
  const disabledGroups = [groups]
    .flat()
    .filter(isRecord)
    .filter(({ enabled }) => enabled === false)
  const ids = new Set(disabledGroups.map(({ id }) => id))
  for (const entry of entries.filter(isRecord)) {
    const { group_id: group } = entry
    if (group !== undefined && ids.has(group)) Object.assign(entry, { enabled: false })
  }
}

/**
 * Reads a JSON list of redirects. The list is the whole file, or its field `redirects` or
 * `results`, or `hosting.redirects` in `firebase.json`.
 */
function readJson(text: string, { format, ignoreColumn = [] }: FileOptions): ParsedFile {
  // `lines` has the line number of each JSON object, for messages.
  const { json, lines } = parseJson(text)
  const { hosting } = isRecord(json) ? json : { hosting: undefined }
  const sites = [hosting].flat().filter(site => isRecord(site) && 'redirects' in site)
  if (sites.length > 1)
    throw new Error('"hosting" has several sites with redirects; import one at a time, with --host')

  const root = sites[0] ?? json
  const { redirects, results, groups, ...others } = isRecord(root) ? root : { redirects: root }
  const entries = redirects ?? results
  if (!Array.isArray(entries))
    throw new Error(
      'the JSON must be a list of redirects, or an object with such a list in the field "redirects"',
    )
  disableGroups(entries, groups)

  const sheet = jsonToSheet(entries, lines)
  const detect = (): TableFormat | undefined =>
    sites.length > 0 ? FIREBASE : JSON_FORMATS.find(candidate => candidate.fits(sheet))
  const detected = format === 'csv' ? undefined : detect()
  const tableFormat = (format && FORMATS_BY_NAME[format]) ?? detected ?? OWN_CSV
  const parsed = tableFormat.read(sheet, ignoreColumn)

  const names = Object.keys(others).filter(name => !/^(?:\$schema|plugin)$/.test(name))
  const notes =
    names.length === 0 ? [] : [`settings that are not imported: ${names.slice(0, 20).join(', ')}`]
  return { ...parsed, notes: [...parsed.notes, ...notes] }
}
