/** The conditions of `--where`, which choose the items of an address list by their cells. */
import { InvalidArgumentError } from 'commander'
import { parseList } from '../../../../cli/context.ts'
import { type Item, normalizeTitle } from './columns.ts'
import { quoted } from './meaning.ts'

const CONDITION = /^([^=!<>]+)(=|!=|>=|<=)(.+)$/s
/** Numbers as in `1,250.5` and `1.250,5`. Spaces and apostrophes may separate the thousands too. */
const WITH_POINT = /^[+-]?(?:(?:[1-9]\d{0,2}(?:[,\s'’]\d{3})+|\d+)(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?$/i
const WITH_COMMA = /^[+-]?(?:[1-9]\d{0,2}(?:[.\s'’]\d{3})+|\d+)(?:,\d+)?(?:e[+-]?\d+)?$/i

export interface Condition {
  readonly name: string
  /** The titles that the name matches. */
  readonly columns: readonly string[]
  /** Whether the item meets the condition, or else the reason why that is unknown. */
  judge(item: Item): boolean | string
}

/** Checks the argument of `--where`, and adds it to the earlier ones. */
export function parseCondition(text: string, earlier: readonly string[] = []): readonly string[] {
  const [, , operator = '', operand = ''] = CONDITION.exec(text) ?? []
  if (operator !== '' && (!/[<>]/.test(operator) || plainNumber(operand) !== null))
    return [...earlier, text]
  throw new InvalidArgumentError(
    'It must be NAME=VALUES, NAME!=VALUES, NAME>=NUMBER or NAME<=NUMBER.',
  )
}

export function compileCondition(
  text: string,
  titles: readonly string[],
  items: readonly Item[],
): Condition {
  const [, name = '', operator, operand = ''] = CONDITION.exec(text) ?? []
  const columns = titles.filter(title => normalizeTitle(title) === normalizeTitle(name))
  const valuesOf = ({ cells }: Item): string[] =>
    cells.filter(([title]) => columns.includes(title)).map(([, value]) => value)
  const read = numberReader(items.flatMap(valuesOf))
  if (operator === '=' || operator === '!=') {
    const words = parseList(operand.toLowerCase())
    // A spreadsheet may write 5 as `5.0`. Long ids are compared as text, since numbers would round them.
    const numbers = words.map(word => (word.length > 15 ? null : plainNumber(word)))
    const fits = (value: string): boolean =>
      words.includes(value.toLowerCase()) || read(value).some(number => numbers.includes(number))
    return { name, columns, judge: item => valuesOf(item).some(fits) === (operator === '=') }
  }
  const bound = Number(operand)
  const compare = (value: string): boolean | string => {
    const readings = read(value)
    const verdicts = new Set(
      readings.map(each => (operator === '>=' ? each >= bound : each <= bound)),
    )
    if (verdicts.size === 1) return verdicts.has(true)
    return verdicts.size === 0
      ? `${name} ${quoted(value)} is not a number, which --where needs`
      : `${name} ${quoted(value)} may mean ${readings.join(' or ')}; write it in one of these ways`
  }
  const judge = (item: Item): boolean | string => {
    const verdicts = valuesOf(item).map(compare)
    if (verdicts.length === 0) return `${name} is empty, but --where needs a number`
    return verdicts.includes(true) || (verdicts.find(verdict => verdict !== false) ?? false)
  }
  return { name, columns, judge }
}

/** Returns the items that meet all conditions. An item that none excludes, but one cannot judge, is returned with a fault. */
export function itemsMeeting(items: readonly Item[], conditions: readonly Condition[]): Item[] {
  return items.flatMap(item => {
    const verdicts = item.fault ? [] : conditions.map(({ judge }) => judge(item))
    if (verdicts.includes(false)) return []
    const fault = verdicts.find(verdict => typeof verdict === 'string')
    return fault === undefined ? item : { ...item, fault }
  })
}

function plainNumber(text: string): number | null {
  return /^\s*[+-]?\.?\d[\d.e+-]*\s*$/i.test(text) && Number.isFinite(Number(text))
    ? Number(text)
    : null
}

/**
 * Returns a function that gives the numbers which a cell may mean. `1,250` and `1.250` have two, unless the other cells of the column
 * show its decimal mark. If none does, `1.250` is a fraction.
 */
function numberReader(column: readonly string[]): (cell: string) => number[] {
  const showsPoint = column.some(cell => WITH_POINT.test(cell) && !WITH_COMMA.test(cell))
  const showsComma = column.some(cell => WITH_COMMA.test(cell) && !WITH_POINT.test(cell))
  return cell => {
    const byPoint = WITH_POINT.test(cell) ? [Number(cell.replace(/[,\s'’]/g, ''))] : []
    if (!WITH_COMMA.test(cell)) return byPoint
    const byComma = [Number(cell.replace(/[.\s'’]/g, '').replace(',', '.'))]
    if (byPoint.length === 0 || (showsComma && !showsPoint)) return byComma
    const isPoint = !showsComma && (showsPoint || !cell.includes(','))
    return isPoint ? byPoint : [...byPoint, ...byComma]
  }
}
