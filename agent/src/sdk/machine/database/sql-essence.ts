/** Tells SQL from its comments and layout. Stored fingerprints depend on these rules, so they never change. */

/** Matches a comment as SQLite ends it, quoted text, a word or any other character. */
export const SQL_PIECE =
  /--[^\n]*|\/\*[\s\S]*?(?:\*\/|$)|'[^']*'|"[^"]*"|`[^`]*`|\[[^[\]]*\]|\w+|\S/g

export function isComment(piece: string): boolean {
  return piece.startsWith('--') || piece.startsWith('/*')
}

/** Returns the text without comments, layout and semicolons. */
export function essenceOfSql(sql: string): string {
  const pieces = sql.replaceAll('\r\n', '\n').match(SQL_PIECE) ?? []
  return pieces.filter(piece => !isComment(piece) && piece !== ';').join(' ')
}
