/** Stands for a secret that the reader may not see. */
export const HIDDEN = '(hidden)'
/** The names of headers whose values count as secrets. */
export const SECRET_HEADER = /auth|token|key|secret|pass|cookie|signature|credential(?!s)/i

/** An empty value stays, since it only removes a header. */
export function hideValues(
  values: Readonly<Record<string, string>>,
  names: RegExp,
): Record<string, string> {
  return Object.fromEntries(
    Object.entries(values).map(([name, text]) => [name, text && names.test(name) ? HIDDEN : text]),
  )
}
