/** Converts fields of nginx's traffic log into plain strings that the agent can keep in memory. */

/**
 * Decodes nginx's `\xHH` escapes in a field, and turns `-` into an empty string. The result is a
 * copy. The field itself is a substring of a large piece of the log, and V8 keeps that whole piece
 * in memory for as long as a substring is in use.
 */
export function decodeLogField(field: string): string {
  const bytes = field.includes('\\')
    ? field.replace(/\\x(\w\w)/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)))
    : field
  return field === '-' ? '' : Buffer.from(bytes, 'latin1').toString()
}

/**
 * Returns a copy of a text from the log, for the same reason as `decodeLogField`, but leaves its
 * escapes as they are.
 */
export function copyLogText(text: string): string {
  return Buffer.from(text, 'latin1').toString('latin1')
}

/** Cuts a path at a fragment, or at parameters such as `;jsessionid=…`, which may be credentials. */
export function withoutParameters(path: string): string {
  return path.replace(/(?:#|;[^/]*=).*/s, '')
}
