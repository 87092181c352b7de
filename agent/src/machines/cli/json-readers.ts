/** The leader observes whether a migration reads imported JSON. Whether a command or query will, only its SQL can show. */
import { parse } from 'acorn'
import { simple } from 'acorn-walk'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { isSign, isWord, tokenize } from '../../lib/pure/sql-tokenizer.ts'
import { JSON_TABLE } from '../../sdk/machine/database/json-import.ts'

/** Whether a string in the bundled code names the table of the JSON. */
export function mayReadJson(code: string): boolean {
  const program = parsedOrNull(() => parse(code, { ecmaVersion: 'latest', sourceType: 'module' }))
  if (program === null) return true
  const strings: string[] = []
  simple(program, {
    Literal: ({ value }) => strings.push(String(value)),
    TemplateLiteral: ({ quasis }) =>
      strings.push(quasis.map(part => part.value.cooked).join(' ? ')),
  })
  return strings.some(namesTable)
}

function namesTable(text: string): boolean {
  if (!text.toLowerCase().includes(JSON_TABLE)) return false
  // A piece of SQL may begin or end inside quotes.
  const tokens = tokenize(text.replace(/['"`[\]]/g, ' ')) ?? []
  return tokens.some((token, at) => {
    const before = tokens[at - 1]
    const isPlaceOfTable =
      before === undefined ||
      ['from', 'join', 'table'].some(word => isWord(before, word)) ||
      [',', '.'].some(sign => isSign(before, sign))
    return isPlaceOfTable && isWord(token, JSON_TABLE)
  })
}
