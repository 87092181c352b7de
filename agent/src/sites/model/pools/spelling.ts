/** How people write a backend, and how it is stored. Imports nothing, so the page can use it. */

/** Returns the path of a `unix:` address, or null for any other form. */
export function socketPathOf(address: string): string | null {
  return address.startsWith('unix:/') ? address.slice('unix:'.length) : null
}

/**
 * Returns the spelling in which an address is stored: lower case, unless it is a socket path. A bare
 * port, as in `:3000` or `3000`, means the gateway's own host.
 */
export function normalizeAddress(address: string): string {
  if (socketPathOf(address) !== null) return address
  return address.toLowerCase().replace(/^:?(?=\d+$)/, '127.0.0.1:')
}

/**
 * Parses a backend from the command line: `App1*3` gives the address `app1:80` and the weight 3.
 * Returns null if the word is malformed. `BACKEND_ADDRESS` validates the address later.
 */
export function parseBackendWord(word: string): { address: string; weight: number } | null {
  const [, host, weight = '1'] = /^(unix:[^*]+|[^*/]+)(?:\*([0-9]{1,9}))?$/.exec(word) ?? []
  if (host === undefined) return null
  const address = normalizeAddress(host)
  const hasPortOrPrefix = /:[^\]]*$/.test(address)
  return { address: hasPortOrPrefix ? address : `${address}:80`, weight: Number(weight) }
}
