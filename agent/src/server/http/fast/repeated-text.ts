const SLOTS = 64
const recent: string[] = new Array<string>(SLOTS).fill('')

/**
 * The Latin-1 text of a header that most requests repeat, such as `Host`. Comparing the bytes with an earlier string is cheaper
 * than making a new one, which a `Map` would have to hash again.
 */
export function repeatedText(bytes: Buffer, from: number, to: number): string {
  let hash = 0
  for (let at = from; at < to; at++) hash = (hash * 31 + (bytes[at] as number)) & 0xffff
  const known = recent[hash % SLOTS] as string
  let isSame = known.length === to - from
  for (let at = from; isSame && at < to; at++) isSame = known.charCodeAt(at - from) === bytes[at]
  if (isSame) return known
  const text = bytes.toString('latin1', from, to)
  recent[hash % SLOTS] = text
  return text
}
