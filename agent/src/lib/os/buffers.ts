/** Byte arrays and texts as Node's `Buffer`, which `lib/pure/` cannot use: it compiles without Node's types. */

/** The same memory as a `Buffer`; nothing is copied. */
export function bufferOf(bytes: Uint8Array): Buffer {
  if (bytes instanceof Buffer) return bytes
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
}

/** Text with one character per byte, so that different bytes always give different texts. */
export function latin1(bytes: Uint8Array): string {
  return bufferOf(bytes).toString('latin1')
}

/** Decodes `%XX` escapes once: `a%2Fb` → `a/b`. Null if an escape is malformed. @param encoded printable ASCII */
export function percentDecode(encoded: string): Buffer | null {
  if (!encoded.includes('%')) return Buffer.from(encoded, 'latin1')
  const bytes = Buffer.alloc(encoded.length)
  let length = 0
  for (let at = 0; at < encoded.length; at++) {
    let byte = encoded.charCodeAt(at)
    if (byte === 0x25) {
      byte = hexDigit(encoded.charCodeAt(at + 1)) * 16 + hexDigit(encoded.charCodeAt(at + 2))
      if (Number.isNaN(byte)) return null
      at += 2
    }
    bytes[length++] = byte
  }
  return bytes.subarray(0, length)
}

/** The value of a hexadecimal digit; NaN for any other character, and beyond the end of the text. */
function hexDigit(code: number): number {
  if (code >= 0x30 && code <= 0x39) return code - 0x30
  const lower = code | 0x20
  return lower >= 0x61 && lower <= 0x66 ? lower - 0x57 : Number.NaN
}
