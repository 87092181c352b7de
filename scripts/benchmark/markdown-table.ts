/** The cells of the one Markdown table in this text, beginning with its headings. */
export function rowsOf(text: string): string[][] {
  const lines = text.split('\n').filter(line => line.startsWith('|'))
  const cellsOf = (line: string): string[] =>
    line
      .split('|')
      .slice(1, -1)
      .map(cell => cell.trim())
  return lines.filter((_, at) => at !== 1).map(cellsOf)
}
