/** A canary's choice in nginx's own directives. It is the same as that of njs/src/pools/handlers/canary-pool.ts. */
import {
  block,
  directive,
  ifBlock,
  jsVar,
  type Statements,
  set,
  when,
} from '../../compiler/output/directives.ts'
import { template, text, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import type { CanaryRow } from '../../model/njs-types.ts'
import { hashKey } from './native-servers.ts'

/** The name of the chosen pool. Empty: only the script can choose. */
export const SIDE = 'rn_side'
const VISITOR = 'rn_visitor'
const NUMBERS = 10_000

/** Sets `SIDE`. */
export function chooseSide(home: string, canary: CanaryRow): Statements {
  const toCanary = [set(SIDE, text(canary.to))]
  return [
    ...byShare(home, canary),
    ...canary.matches.map(([name, value]) =>
      ifBlock([variable(name), value === '' ? '!=' : '=', text(value)], toCanary),
    ),
  ]
}

function byShare(home: string, { to, share, cookie, by, splits }: CanaryRow): Statements {
  const toHome = set(SIDE, text(home))
  const toCanary = set(SIDE, text(to))
  const toScript = set(SIDE, '')
  if (share === 0) return [toHome]
  if (cookie !== undefined) {
    const hasNumber = (below: number) =>
      [variable(`cookie_${cookie}`), '~', verbatim(numbersBelow(below))] as const
    // The script gives a new visitor its number.
    return [toScript, ifBlock(hasNumber(NUMBERS), [toHome]), ifBlock(hasNumber(share), [toCanary])]
  }
  if (share === NUMBERS) return [toCanary]
  if (by !== undefined && !splits) return [toScript]
  const atRandom = set(VISITOR, '$request_id')
  return [
    ...when(by === undefined, atRandom),
    ...(by === undefined ? [] : visitorBy(hashKey(by), to, atRandom)),
    toHome,
    ifBlock([isInShare(share)], [toCanary]),
  ]
}

function visitorBy(key: Value, to: string, otherwise: Statements[number]): Statements {
  return [set(VISITOR, template`${key}${to}`), ifBlock([key, '=', ''], [otherwise])]
}

/** Canaries with the same share use the same variable. */
function isInShare(share: number): Value {
  const percent = String(share / 100)
  const name = `rn_pct_${percent.replace('.', '_')}`
  const visitor = variable(VISITOR, [jsVar(VISITOR)])
  const shares = [directive(`${percent}%`, 1), directive('*', '')]
  return variable(name, [block('split_clients', [visitor, variable(name)], shares)])
}

/** A regular expression for the decimal numbers from 0 to `limit - 1`. As for the script, they may have leading zeros. */
export function numbersBelow(limit: number): string {
  const digits = String(limit)
  const anyDigits = (count: number): string => String.raw`\d`.repeat(count)
  const shorter = when(digits.length > 1, String.raw`\d{1,${digits.length - 1}}`)
  const asLong = [...digits].flatMap((digit, at) => {
    const lowest = at === 0 && digits.length > 1 ? 1 : 0
    const highest = Number(digit) - 1
    const start = digits.slice(0, at) + (highest === lowest ? lowest : `[${lowest}-${highest}]`)
    return when(highest >= lowest, start + anyDigits(digits.length - at - 1))
  })
  return `^0*(?:${[...shorter, ...asLong].join('|')})$`
}
