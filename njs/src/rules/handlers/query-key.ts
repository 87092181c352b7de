import sentText from './sent-text.inner.ts'

/** The index and the entries ask about the same query. */
let last: readonly [query: string, isLoose: boolean, key: string] = ['', false, '']

/** The request's query in one spelling, as by `queryKey` in agent/src/sites/rules/pattern.ts. @param isLoose for purges */
export default function queryKey(r: NginxHTTPRequest, isLoose: boolean): string {
  const query = sentText(r, isLoose ? 'asked' : 'args')
  if (last[0] !== query || last[1] !== isLoose) {
    const key = query.indexOf('%') < 0 ? query : query.split('%').map(afterPercent).join('')
    last = [query, isLoose, isLoose ? sorted(key) : key]
  }
  return last[2]
}

function afterPercent(part: string, at: number): string {
  if (at === 0) return part
  if (!/^[\da-f]{2}/i.test(part)) return `%25${part}`
  const hex = part.slice(0, 2).toUpperCase()
  const code = Number.parseInt(hex, 16)
  const character = String.fromCharCode(code & 127)
  const isKept = code < 32 || code > 126 || '"#%&+<=>\\'.indexOf(character) >= 0
  return (isKept ? `%${hex}` : code === 32 ? '+' : character) + part.slice(2)
}

function sorted(key: string): string {
  return key
    .split('%3D')
    .join('=')
    .split('&')
    .map(each => (each[each.length - 1] === '=' ? each.slice(0, -1) : each))
    .filter(each => each !== '')
    .sort()
    .join('&')
}
