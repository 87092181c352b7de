/**
 * Turns a file for `raft-nginx redirect import` or `header import` into entries, each of which is
 * one rule or one error, with its place in the file (`line 7`). The readers in ../pattern-formats
 * parse the file. If it was exported from another tool, this file sorts its redirects as that tool
 * tries them, and drops those that the tool never reaches.
 *
 * A `Line` is one row of the file, with the `Redirect`s that reproduce it or with its error
 * (`fault`). `from` is a redirect's pattern, also called its source. `tool` names the tool that has
 * exported the file, and is undefined for our own formats.
 */

import { messageOf } from '../../../lib/pure/error-message.ts'
import { namesText } from '../../../lib/pure/format.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { type Entry, reasonField } from '../../changes/cli/input.ts'
import { parsePattern } from '../pattern.ts'
import { type FileOptions, readAnyFormat } from '../pattern-formats/formats.ts'
import { isMap, readMapValues } from '../pattern-formats/nginx-map.ts'
import {
  COMMON_COLUMN_TESTS,
  COMMON_COLUMNS,
  isSwitchedOff,
  readCommonColumns,
  SOURCE_COLUMN_TITLE,
} from '../pattern-formats/plain.ts'
import { isUrl, type Line, type ParsedFile, type Redirect } from '../pattern-formats/redirect.ts'
import { bindColumns, readCsv } from '../pattern-formats/sheet.ts'
import {
  headerPlaceholderMessage,
  patternPlaceholderMessage,
  targetPlaceholderMessage,
} from '../placeholders.ts'

export interface PatternFile {
  /** The entries in the order in which they are tried. */
  readonly entries: readonly Entry[]
  /** The rows that the file has switched off. */
  readonly disabled: readonly Entry[]
  readonly notes: readonly string[]
  /** Warnings about the file as a whole. */
  readonly warnings: readonly string[]
}

const PLACES_SHOWN = 10
const SCHEME_NOTE = 'a source with http:// or https:// applies to that scheme alone'

/**
 * Returns a note such as `left out, as disabled: line 3, line 8`, or none if there are no places.
 */
function leftOutNote(what: string, places: readonly string[]): string[] {
  const all = [...new Set(places)]
  return all.length === 0 ? [] : [`left out, ${what}: ${namesText(all, 0, PLACES_SHOWN)}`]
}

/**
 * Compares two redirects by `rank`, a list of numbers that is compared element by element. The
 * exporting tool tries the lower rank first.
 */
function byRank({ rank: a = [] }: Redirect, { rank: b = [] }: Redirect): number {
  return a.map((value, index) => value - (b[index] ?? 0)).find(difference => difference !== 0) ?? 0
}

/** The validation of the entry reports a mistake in the pattern later. */
function normalizedPattern(pattern: string): string {
  return parsedOrNull(() => parsePattern(pattern).id) ?? pattern
}

/**
 * Sorts the redirects in the order in which the exporting tool tries them. In the result, `applied`
 * has the redirects that can match a request. In a tool that uses the first of two equal patterns
 * (`firstWins`), a redirect is hidden, and can never match, if an earlier one has the same pattern.
 * If the two also differ in target or status, `hidden` has the place of the later one.
 */
function inMatchingOrder(lines: readonly Line[], { tool, firstWins }: ParsedFile) {
  const ranked = lines
    .flatMap(({ place, redirects }, row) =>
      redirects.map(redirect => ({
        place,
        row,
        redirect,
        id: tool ? normalizedPattern(redirect.from) : '',
      })),
    )
    .sort((a, b) => byRank(a.redirect, b.redirect))

  const explicitIds = new Set(
    ranked.filter(({ redirect }) => !redirect.isImplied).map(({ id }) => id),
  )
  const byPattern = new Map<string, Redirect>()
  const hidden: string[] = []
  const applied = ranked.filter(({ place, redirect, id }) => {
    const earlier = byPattern.get(id)

    // A pattern is implied if its row does not spell it out, such as `/a/` for the row `/a`. An
    // implied pattern is dropped if another row with the same pattern takes precedence.
    if (redirect.isImplied && (earlier || (!firstWins && explicitIds.has(id)))) return false

    const isHidden = firstWins && earlier && (earlier.ignoreCase || !redirect.ignoreCase)
    if (!isHidden) byPattern.set(id, redirect)
    else if (earlier.to !== redirect.to || earlier.status !== redirect.status) hidden.push(place)
    return !isHidden
  })
  return { applied, hidden }
}

/**
 * Reports a placeholder such as `:slug` in a redirect. In another tool's file it is an error,
 * because that tool would have replaced the placeholder. In our own formats it is only a warning,
 * because it may be meant as text.
 */
function placeholderIn({ from, to }: Redirect, tool: string | undefined): Partial<Entry> {
  if (tool === undefined) return { warning: patternPlaceholderMessage(from) ?? undefined }
  return { fault: patternPlaceholderMessage(from) ?? targetPlaceholderMessage(to) ?? undefined }
}

/**
 * Converts a parsed file into entries for the import, and collects the notes for the operator.
 * @param ruleOf returns the fields of the rule for one parsed redirect
 */
function toPatternFile(
  parsed: ParsedFile,
  ruleOf: (redirect: Redirect) => Entry['rule'],
): PatternFile {
  const { lines, tool } = parsed
  const entryOf = (place: string, redirect: Redirect): Entry => ({
    place,
    id: redirect.from,
    rule: {
      ...ruleOf(redirect),
      ...(redirect.ignoreCase && { ignoreCase: true }),
      ...reasonField(redirect.reason),
    },
    ...placeholderIn(redirect, tool),
  })

  const enabledLines = lines.filter(({ isOff }) => !isOff)
  const disabledLines = lines.filter(({ isOff }) => isOff)
  const entries = enabledLines.flatMap(({ place, fault }): Entry[] =>
    fault === undefined ? [] : [{ place, id: '', rule: {}, fault }],
  )
  const { applied, hidden } = inMatchingOrder(enabledLines, parsed)
  for (const { place, row, redirect } of applied) {
    const entry = entryOf(place, redirect)
    entries.push({ ...entry, row, warning: entry.warning ?? enabledLines[row]?.warning })
  }

  const notes = [
    ...(tool ? [`read as a file of ${tool}`] : []),
    ...parsed.notes,
    ...(!tool && entries.some(({ id }) => isUrl(id)) ? [SCHEME_NOTE] : []),
    ...leftOutNote(
      'as disabled or ended',
      disabledLines.map(({ place }) => place),
    ),
    ...leftOutNote('as an earlier row has the same source', hidden),
  ]

  const disabled = disabledLines.flatMap(({ place, redirects }) =>
    redirects.map(each => ({ ...entryOf(place, each), id: normalizedPattern(each.from) })),
  )
  return { entries, disabled, notes, warnings: parsed.warnings ?? [] }
}

export async function readRedirects(text: string, options: FileOptions = {}): Promise<PatternFile> {
  return toPatternFile(
    await readAnyFormat(text, options),
    ({ to, status, dropQuery, expires }) => ({
      ...(to !== '' && { to }),
      ...(status !== undefined && { status }),
      ...(dropQuery && { dropQuery }),
      ...(expires !== undefined && { expires }),
    }),
  )
}

const HEADER_COLUMNS = {
  from: SOURCE_COLUMN_TITLE,
  name: /^(?:header|name|headername)$/,
  value: /^(?:header)?value$/,
}

interface HeaderOptions extends FileOptions {
  /** The header's name, if the file has only values. */
  readonly name?: string
}

/** Reads a file of headers, with one entry for each header. */
export async function readHeaders(
  text: string,
  { name, ignoreColumn = [] }: HeaderOptions,
): Promise<PatternFile> {
  if (isMap(text)) return readHeaderMap(text, name)
  // A file with titles may also have the `COMMON_COLUMNS`, such as `host` and `enabled`, which
  // `readCommonColumns` and `isSwitchedOff` read.
  const sheet = await readCsv(text, SOURCE_COLUMN_TITLE)
  const columns = {
    ...HEADER_COLUMNS,
    ...(sheet.titles && COMMON_COLUMNS),
  } as typeof HEADER_COLUMNS & typeof COMMON_COLUMNS
  // `rowOf` reads a row's cells by the keys of `columns`. `holds` has tests of a column's values,
  // for ambiguous titles such as `published`.
  const { rowOf, notes, warnings } = bindColumns(
    sheet,
    { columns, holds: COMMON_COLUMN_TESTS },
    ignoreColumn,
  )

  const disabledPlaces: string[] = []
  const entries = sheet.rows.flatMap((sheetRow): Entry[] => {
    const { place, fault } = sheetRow
    const row = rowOf(sheetRow)
    try {
      if (isSwitchedOff(row)) {
        disabledPlaces.push(place)
        return []
      }
      const { from, ignoreCase, reason } = readCommonColumns(row)
      const headers = { [row.text('name') || (name ?? '')]: row.text('value') }
      const rule = { headers, ...(ignoreCase && { ignoreCase }), ...reasonField(reason) }
      return [
        { place, id: from, rule, fault, warning: patternPlaceholderMessage(from) ?? undefined },
      ]
    } catch (error) {
      return [{ place, id: '', rule: {}, fault: messageOf(error) }]
    }
  })
  return {
    entries,
    disabled: [],
    warnings,
    notes: [...notes, ...leftOutNote('as disabled', disabledPlaces)],
  }
}

/** Reads an nginx `map` from paths to the values of the header `name`. */
function readHeaderMap(text: string, name: string | undefined): PatternFile {
  if (name === undefined)
    throw new Error("a map contains only values; give the header's name with --name")
  const file = toPatternFile(readMapValues(text), ({ to }) => ({ headers: { [name]: to } }))
  const entries = file.entries.map(entry => {
    // nginx would have replaced a variable in the value, but our rules would send it as text.
    const hasVariable = /\$[a-z_{]/i.test(JSON.stringify(entry.rule))
    const placeholder =
      entry.fault === undefined && hasVariable ? headerPlaceholderMessage(entry.rule) : null
    return placeholder === null ? entry : { ...entry, fault: placeholder }
  })
  return { ...file, entries }
}
