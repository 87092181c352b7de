/** Reads the part of PCRE's syntax that our configuration uses. Anything else is an error, so that no expression goes unchecked. */

export type Node =
  | { readonly type: 'set'; readonly bytes: Uint8Array }
  | { readonly type: 'anchor'; readonly text: string }
  | { readonly type: 'reference'; readonly group: number }
  /** `kind` is what follows `(?`, and `number` is 0 unless the group captures. */
  | {
      readonly type: 'group'
      readonly kind: string
      readonly number: number
      readonly branches: Node[][]
    }
  | {
      readonly type: 'repeat'
      readonly body: Node
      readonly min: number
      readonly max: number
      readonly isLazy: boolean
    }

const TOKEN =
  /\(\?[a-z]+\)|\(\?(?:[a-z]*:|[=!>]|<[=!]|P?<\w+>)|\[\^?\]?(?:\\.|[^\]\\])*\]|\\x\w\w|\\k<\w+>|\\g\{-1\}|\\.|(?:[*+?]|\{\d+,?\d*\})[?+]?|./gs
const QUANTIFIER = /^([*+?]|\{\d+,?\d*\})([?+]?)$/
const BRACES: Readonly<Record<string, string>> = { '*': '{0,}', '+': '{1,}', '?': '{0,1}' }
const ANCHOR = /^(?:[$^]|\\[AzbB])$/

export function parsePcre(source: string, ignoreCase: boolean): Node {
  const tokens = Buffer.from(source).toString('latin1').match(TOKEN) ?? []
  const names = ['']
  let at = 0

  function group(kind: string, number: number, outerFlags: string): Node {
    const branches: Node[][] = [[]]
    let flags = outerFlags
    for (let token = tokens[at++]; token !== undefined && token !== ')'; token = tokens[at++]) {
      if (token === '|') branches.push([])
      else if (/^\(\?[is]+\)$/.test(token)) flags += token.slice(2, -1)
      else branches.at(-1)?.push(repeated(atom(token, flags)))
    }
    return { type: 'group', kind, number, branches }
  }

  function atom(token: string, flags: string): Node {
    if (/^\((?:\?P?<\w+>)?$/.test(token))
      return group(':', names.push(/<\w+>/.exec(token)?.[0] ?? '') - 1, flags)
    if (/^\(\?[is]*:$/.test(token)) return group(':', 0, flags + token.slice(2, -1))
    if (/^\(\?(?:[=!>]|<[=!])$/.test(token)) return group(token.slice(2), 0, flags)
    if (ANCHOR.test(token)) return { type: 'anchor', text: token }
    if (/^\\[1-9gk]/.test(token)) return { type: 'reference', group: groupOf(token) }
    if (/^\(|^\\[^\WdDsSwWxnrt]|^[*+?]/.test(token))
      throw new Error(`${token} in ${source} is not supported`)
    return { type: 'set', bytes: bytesOf(token, flags) }
  }

  function groupOf(reference: string): number {
    if (reference === '\\g{-1}') return names.length - 1
    return Number(reference[1]) || names.indexOf(reference.slice(2))
  }

  function repeated(body: Node): Node {
    const [, counts = '', mode] = QUANTIFIER.exec(tokens[at] ?? '') ?? []
    if (mode === undefined) return body
    at++
    const [first, last = first] = (BRACES[counts] ?? counts).slice(1, -1).split(',')
    const min = Number(first)
    const max = last === '' ? Infinity : Number(last)
    const repeat: Node = { type: 'repeat', body, min, max, isLazy: mode === '?' }
    return mode === '+' ? { type: 'group', kind: '>', number: 0, branches: [[repeat]] } : repeat
  }

  return group(':', 0, ignoreCase ? 'i' : '')
}

const knownBytes = new Map<string, Uint8Array>()

/** JavaScript reads a single character, escape or class as PCRE does. */
function bytesOf(token: string, flags: string): Uint8Array {
  const key = `${flags} ${token}`
  const known = knownBytes.get(key)
  if (known) return known
  const regex = new RegExp(
    token === '.' && !flags.includes('s') ? '[^\\n]' : token,
    flags.includes('i') ? 'is' : 's',
  )
  const bytes = Uint8Array.from({ length: 256 }, (_, code) =>
    Number(regex.test(String.fromCharCode(code))),
  )
  knownBytes.set(key, bytes)
  return bytes
}
