/**
 * Most headers can take several values that are joined by commas. `Set-Cookie` cannot (RFC 6265,
 * section 3), and a site or a header rule has one value for each header.
 */

export const ONE_COOKIE =
  'can set only one cookie, because browsers misread cookies that are joined by a comma'

/** Whether the header has a second cookie after a comma. The comma in a date of `Expires` is none. */
export function joinsCookies(name: string, value: string): boolean {
  return /^set-cookie$/i.test(name) && /,\s+[^\s;,=]+=/.test(value)
}
