/** Many tools keep the statements that undo a migration in its own file, below a comment: the marker. They must not run. */
import { startOf } from '../../../lib/pure/sql-tokenizer.ts'
import { quote } from '../bad-value.ts'
import { essenceOfSql, isComment, SQL_PIECE } from './sql-essence.ts'

/** What a bundle without `migrationFiles` leaves out of a file. The legacy hash is that of the rest. */
const LEGACY_UNDO_PART = /^--[ \t]*(?:(?:migrate:|\+goose |\+migrate )down\b|down[ \t]*$)[\s\S]*/im

/** Markers that nobody writes as an ordinary comment. The group is the direction of the statements below. */
const DIRECTIVES = [
  // dbmate, goose, sql-migrate and micrate
  /^--\s*(?:migrate:|\+goose\s*|\+migrate\s+|\+micrate\s+)(up|down)\b/i,
  // Play's evolutions
  /^--.*!(Up|Down)s\b/,
]
/** Markers in plain words, with the same group. */
const PLAIN_MARKERS = [
  // node-sqlite
  /^--\s*(up|down)[^\p{L}\p{N}]*$/iu,
  // node-pg-migrate
  /^\s*--[\s-]*(up|down)\s+migrations?[^\p{L}\p{N}]*$/iu,
]
/** The last two tools allow any words to follow, so "-- down payment" is a marker for one of them. */
const WORDY_DOWN = /^(?:--\s+down\b|\s*--[\s-]*down\s+migration)/i
const WORDY_UP = /^(?:--\s+up\b|\s*--[\s-]*up\s+migration)/i
const HEADING = /^[\s-]*down(?:\s*[:(]|\s+-|\s+(?:migration|part|script|section|sql)\b)/i
const UNDO_WORDS = 'undo|roll[ _-]?backs?|revert|downgrade'
/** Comments that no tool reads, but with which people begin such a part. */
const SIMILAR = new RegExp(
  `^[^a-z\\d\\n]*(?:[a-z\\d]+[^a-z\\d\\n]+){0,2}(?:${UNDO_WORDS}|downs?|teardown|unapply|backwards?(?![ -]compat)|reverse(?= migration|\\W*$)|drop below)(?![a-z\\d])`,
  'i',
)
/** A comment that says nothing else. */
const BARE_HEADING = new RegExp(
  `^[^a-z]*(?:to |migrate\\W*)?(?:${UNDO_WORDS}|down)(?:[ _](?:migration|part|script|section|sql|statements))?[^a-z]*$`,
  'i',
)
/** After a statement, such a word counts anywhere in a comment. */
const MENTION = new RegExp(`\\b(?:${UNDO_WORDS})\\b`, 'i')
/** Liquibase has the statements that undo in the comment itself. */
const LIQUIBASE = {
  FILE: /^\s*--\s*liquibase formatted sql/i,
  UNDO: /^\s*(?:--|\/\*\s*liquibase)\s*rollback/i,
}
/** A note says in the comment itself how to undo the migration. Its patterns apply to the text up to the next statement. */
const NOTE = {
  HEADER: new RegExp(`^\\W*(?:to )?(?:${UNDO_WORDS})(?: plan| strategy| notes?)?:\\W*\\w`, 'i'),
  SQL: /\b(?:(?:drop|alter) (?:table|index|view|trigger)|delete from|update \S+ set)\b[^;]{1,500};/i,
}
/** The name that a tool gives to a file which it runs on the way up, whatever the author has called the migration. */
const UP_NAME = /(?:[./]up|\/migration)\.sql$/i
/** The word is a whole folder, or stands at the end of a name, or directly after its number. */
const UNDO_NAME = new RegExp(
  `(?:^|/)(?:[\\d._-]*(?:${UNDO_WORDS}|down)[/._-]|.*[._-](?:${UNDO_WORDS}|down)\\.sql$)`,
  'i',
)

interface Comment {
  /** The text includes the comment's indentation. */
  readonly text: string
  readonly start: number
  /** The comment follows a semicolon, or no statement at all. */
  readonly isBetweenStatements: boolean
}

interface Marker extends Comment {
  readonly isDown: boolean
}

interface UpPart {
  /** The text to run. Its lines have the same numbers as in the file. */
  readonly sql: string
  /** What a bundle without `migrationFiles` has of this file. */
  readonly legacySql: string
  /** Each warning begins with the number of a line. */
  readonly warnings: readonly string[]
}

export function upPartOf(file: string): UpPart {
  const text = forSqlite(file)
  const comments = commentsOf(text)
  const markers = certainMarkers(text, comments)
  const warnings: string[] = []
  const warn = (comment: Comment, message: string): void => {
    if (essenceOfSql(text.slice(comment.start)) === '') return
    const line = lineOf(text, comment)
    warnings.push(`${line}: the statements below ${quote(comment.text.trim())} ${message}`)
  }

  const down = markers.find(({ isDown }) => isDown)
  const likely = down === undefined ? likelyMarker(text, comments) : undefined
  const sql = withoutUndoParts(text, likely ? [{ ...likely, isDown: true }] : markers)
  if (likely !== undefined)
    warn(
      likely,
      'do not run, because they seem to undo the migration. If they do, write "-- Down" alone on that line; if not, reword the comment',
    )
  else if (down !== undefined && essenceOfSql(sql) === '')
    warn(down, 'do not run, and the file has no others')

  const legacySql = file.replace(LEGACY_UNDO_PART, '')
  const isAsBefore = essenceOfSql(sql) === essenceOfSql(legacySql)
  return { sql: isAsBefore ? legacySql : sql, legacySql, warnings }
}

export interface UndoComment {
  readonly text: string
  readonly start: number
  readonly line: number
  /** The statements below it look as if they removed something. */
  readonly isDestructive: boolean
  /** It is a mere heading between two statements, so there is hardly a doubt. */
  readonly isHeading: boolean
}

/** Finds the first comment in the text of a migration below which the statements may undo it, although they run. */
export function undoCommentOf(sql: string): UndoComment | null {
  // Most migrations need no closer look, and a dump may be long.
  if (!/--|\/\*/.test(sql)) return null
  const isLiquibase = LIQUIBASE.FILE.test(sql)
  const firstStatement = startOf(sql)
  const comment = commentsOf(sql).find(
    each =>
      !(isLiquibase && LIQUIBASE.UNDO.test(each.text)) &&
      (isSimilar(each) ||
        (each.start > firstStatement && each.isBetweenStatements && MENTION.test(each.text))) &&
      !isNote(sql, each, each.start < firstStatement),
  )
  if (comment === undefined) return null
  const { text, start } = comment
  const line = lineOf(sql, comment)
  const below = sql.slice(start)
  const isHeading = BARE_HEADING.test(text) && start > firstStatement && essenceOfSql(below) !== ''
  return { text: text.trim(), start, line, isDestructive: isDestructive(below), isHeading }
}

function isNote(sql: string, { text, start }: Comment, isInHeader: boolean): boolean {
  if (!isInHeader) return NOTE.SQL.test(text)
  const rest = sql.slice(start, startOf(sql))
  return NOTE.HEADER.test(rest) || NOTE.SQL.test(rest)
}

/** Whether a file that counts as a migration is named like one that undoes another, and nothing says that it leads up. */
export function hasUndoName(file: string, sql: string): boolean {
  if (!UNDO_NAME.test(file) || UP_NAME.test(file)) return false
  return !markersOf(commentsOf(sql), DIRECTIVES).some(({ isDown }) => !isDown)
}

function lineOf(text: string, { start }: Comment): number {
  return text.slice(0, start).split('\n').length
}

/** SQLite knows neither lines that end with CR alone, nor the comments with # of Play's evolutions. */
function forSqlite(file: string): string {
  const text = file.includes('\n') ? file : withLineFeeds(file)
  if (!/^(?:#|--).*!(?:Up|Down)s/m.test(text)) return text
  const pieces = new RegExp(`#.*|${SQL_PIECE.source}`, 'g')
  return text.replace(pieces, piece => piece.replace(/^#/, '-- #'))
}

/** Replaces each CR by a line feed, except in quoted text. */
function withLineFeeds(file: string): string {
  return file
    .replaceAll('\r', '\n')
    .replace(SQL_PIECE, piece => (isComment(piece) ? piece : piece.replaceAll('\n', '\r')))
}

/** The comments outside parentheses that begin a line. */
function commentsOf(text: string): Comment[] {
  const comments: Comment[] = []
  let depth = 0
  let isBetweenStatements = true
  let end = 0
  for (const { 0: piece, index } of text.matchAll(SQL_PIECE)) {
    if (piece === '(') depth += 1
    if (piece === ')') depth -= 1
    if (!isComment(piece)) isBetweenStatements = piece === ';'
    else if (depth === 0) {
      const start = end + text.slice(end, index).lastIndexOf('\n') + 1
      if (start === 0 || start > end)
        comments.push({ text: text.slice(start, index) + piece, start, isBetweenStatements })
    }
    end = index + piece.length
  }
  return comments
}

function certainMarkers(text: string, comments: readonly Comment[]): Marker[] {
  const directives = markersOf(comments, DIRECTIVES)
  // For the tool of such a file, "-- up" and "-- down" are ordinary comments.
  if (directives.some(({ isDown }) => isDown)) return directives
  const markers = markersOf(comments, [...DIRECTIVES, ...PLAIN_MARKERS])
  const [first, second] = markers
  return first && !second && isHeaderNote(text, first) ? [] : markers
}

function markersOf(comments: readonly Comment[], patterns: readonly RegExp[]): Marker[] {
  return comments.flatMap(comment => {
    const direction = patterns.map(pattern => pattern.exec(comment.text)?.[1]).find(Boolean)
    return direction ? { ...comment, isDown: direction.toLowerCase() === 'down' } : []
  })
}

/** The comments at the top of a file may say how to undo it by hand. 1.6.0 ran such a file. */
function isHeaderNote(text: string, comment: Comment): boolean {
  const isAtTop = essenceOfSql(text.slice(0, comment.start)) === ''
  return isAtTop && !LEGACY_UNDO_PART.test(comment.text) && !isDestructive(text)
}

/** A change of rows after CREATE or ADD does not count: it fills what is new, or is part of a trigger or foreign key. */
function isDestructive(sql: string): boolean {
  const essence = essenceOfSql(sql)
  const [beforeAdditions = ''] = essence.split(/\b(?:create|add)\b/i, 1)
  return (
    /\b(?:drop|rename)\b/i.test(essence) || /\b(?:delete|update|replace)\b/i.test(beforeAdditions)
  )
}

/** A heading may fill several lines of a block comment. With a semicolon, the statements that undo are in the comment itself. */
function isSimilar({ text }: Comment): boolean {
  return SIMILAR.test(text.includes(';') ? text : text.replaceAll('\n', ' '))
}

/** A comment that begins with "Down" and goes on is a marker if it follows a statement, and has two of three signs. */
function likelyMarker(text: string, comments: readonly Comment[]): Comment | undefined {
  const candidates = comments.filter(each => WORDY_DOWN.test(each.text))
  const heading = candidates.find(each => HEADING.test(each.text))
  const down = heading ?? candidates.findLast(each => each.isBetweenStatements)
  if (down === undefined || essenceOfSql(text.slice(0, down.start)) === '') return undefined
  const followsUp = comments.some(each => each.start < down.start && WORDY_UP.test(each.text))
  const destroys = isDestructive(text.slice(down.start))
  return [down === heading, followsUp, destroys].filter(Boolean).length >= 2 ? down : undefined
}

function withoutUndoParts(text: string, markers: readonly Marker[]): string {
  const parts = markers.map(({ start, isDown }, at) => {
    const part = text.slice(start, markers[at + 1]?.start)
    // Without a semicolon, SQLite would copy the comment into the schema with the statement before it.
    return isDown ? `;${asComment(part)}` : part
  })
  return text.slice(0, markers[0]?.start) + parts.join('')
}

/**
 * Makes a part continue the comment of its marker. The separator U+2028 ends a comment for the legacy hash, but not for SQLite.
 * So the file keeps the legacy hash that is stored if it has once run as a whole.
 */
function asComment(part: string): string {
  const hashed = part.replace(LEGACY_UNDO_PART, '')
  return hashed.replace(/\r?\n/g, '\u2028') + part.replace(/[^\n]/g, '')
}
