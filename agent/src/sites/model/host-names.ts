import { domainToASCII } from 'node:url'
import { z } from 'zod'

const LABEL = '[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?'
const DNS_NAME = new RegExp(`^(?:\\*\\.)?(?:${LABEL}\\.)*(?![0-9]+$)${LABEL}$`)

/** The name as TLS clients send it: lower case, Punycode, no final dot. Null if the text is not a host name. */
export function normalName(text: string): string | null {
  // `domainToASCII` would drop a path silently.
  if (/[\s/\\?#%]/.test(text)) return null
  const name = domainToASCII(text.replace(/\.$/, ''))
  return name.length <= 253 && DNS_NAME.test(name) ? name : null
}

export const hostName = z
  .string()
  .refine(text => normalName(text) !== null, {
    error: ({ input }) =>
      `${JSON.stringify(String(input).slice(0, 80))} is not a host name like shop.example or *.shop.example`,
  })
  .overwrite(text => normalName(text) ?? text)

export const hostNames = z
  .array(hostName)
  .min(1, 'a certificate needs a name')
  .max(100, 'a certificate has at most 100 names')
  .overwrite(names => [...new Set(names)])

export function isWildcard(name: string): boolean {
  return name.startsWith('*.')
}
