/** Regular expressions of rules. nginx runs them with PCRE or with QuickJS, so they must mean the same in both. */

/** An escape, a character class, a quantifier in braces, or one character. */
const TOKEN = /\\.|\[(?:\\.|[^\]\\])*\]|\{\d+(?:,\d*)?\}|./gsu

export function tokensOf(source: string): string[] {
  return source.match(TOKEN) ?? []
}

/** Returns the number of its groups. @throws Error */
export function checkExpression(source: string): number {
  if (source === '') throw new Error('the regular expression is empty')
  const { source: valid } = new RegExp(source)
  const foreign =
    source.match(/\\./g)?.find(pair => /\\[^\Wbdsw_]/i.test(pair)) ??
    /\[:\w+:\]|\(\?<[=!]|\(\?[a-z-]|\{,\d+\}/.exec(source.replace(/\\./g, 'x'))?.[0]
  if (foreign !== undefined) throw new Error(`${foreign} is not supported in a regular expression`)
  if (repeatsRepetition(tokensOf(source))) {
    throw new Error('repeats a repetition, as (a+)+ does; one request could stall nginx')
  }
  return (new RegExp(`|${valid}`).exec('')?.length ?? 1) - 1
}

/** Finds the usual causes of exponential time: a repeated group that has `.*`, or nothing but repeated and optional parts. */
function repeatsRepetition(tokens: readonly string[]): boolean {
  const shapeOf = (token: string) =>
    /^(?:[*+]|\{\d+,\})$/.test(token) ? '+' : /^[()?.|]$/.test(token) ? token : 'x'
  const shape = tokens.map(shapeOf).join('').replaceAll('(?x', '(')
  const branches = [...shape.matchAll(/\(([^()]*)\)+\+/g)].flatMap(([, inner = '']) =>
    inner.split('|'),
  )
  return branches.some(
    inner => inner.includes('.+') || (inner.includes('+') && !/[x.](?![+?])/.test(inner)),
  )
}

/** ASCII text with which every match begins: `/blog/` for `^/blog/(\d+)`. Empty if there is none. */
export function literalStart(source: string): string {
  const [first, ...tokens] = tokensOf(source)
  let depth = 0
  for (const token of tokens) {
    depth += Number(token === '(') - Number(token === ')')
    if (token === '|' && depth === 0) return ''
  }
  const end = tokens.findIndex((token, at) => !isLiteral(token, tokens[at + 1]))
  return first === '^'
    ? tokens
        .slice(0, end < 0 ? undefined : end)
        .join('')
        .replaceAll('\\', '')
    : ''
}

/** The longest ASCII text outside of groups that every match contains: `.pdf` for `\.pdf$`. Empty if there is none. */
export function literalPart(source: string): string {
  const tokens = tokensOf(source)
  let [depth, run, longest] = [0, '', '']
  for (const [at, token] of tokens.entries()) {
    depth += Number(token === '(') - Number(token === ')')
    if (token === '|' && depth === 0) return ''
    run = depth === 0 && isLiteral(token, tokens[at + 1]) ? run + token.at(-1) : ''
    if (run.length > longest.length) longest = run
  }
  return longest
}

/** Whether a token stands for one plain character that cannot be left out. */
function isLiteral(token: string, next = ''): boolean {
  return /^(?:[\w/~,=@:-]|\\[./_+-])$/.test(token) && !/^[?*{]/.test(next)
}
