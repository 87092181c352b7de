/** Whether nginx may answer a read from its cache. Pure. Only the agent can check tokens. */

/**
 * What clients without a token may read: pairs of an encoded key prefix and whether it is readable. The longest
 * matching prefix decides. Null: every key is readable.
 */
export type PublicPrefixes = readonly (readonly [string, boolean])[] | null

/** @param sentToken whether the client sent a token: nginx cannot check it, so the agent has to answer */
export function mayAnswer(open: PublicPrefixes, encodedKey: string, sentToken: boolean): boolean {
  if (sentToken) return false
  if (open === null) return true
  let longest = -1
  let may = false
  for (let at = 0; at < open.length; at++) {
    const rule = open[at] as readonly [string, boolean]
    const prefix = rule[0]
    if (prefix.length <= longest || encodedKey.indexOf(prefix) !== 0) continue
    longest = prefix.length
    may = rule[1]
  }
  return may
}

interface Headers {
  readonly 'X-Consul-Token'?: string | undefined
  readonly Authorization?: string | undefined
}

/** Any `Authorization` header counts: only the agent knows which schemes it accepts. */
export function sendsToken(headers: Headers): boolean {
  return headers['X-Consul-Token'] !== undefined || headers.Authorization !== undefined
}
