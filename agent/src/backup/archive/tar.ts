/**
 * Writes and reads the tar archive inside a backup file, for `archive.ts`. It implements only as
 * much of POSIX ustar as backups need: regular files with short names.
 */

export interface TarFile {
  readonly name: string
  readonly bytes: number
  readonly content: AsyncIterable<Uint8Array> | Iterable<Uint8Array>
}

const BLOCK = 512
/** A backup has four files. The empty blocks at its end count too, of which other programs write up to 20. */
const HEADERS_MAX = 4096
/** The offsets of the fields in a header. */
const OFFSET = { mode: 100, size: 124, time: 136, checksum: 148, type: 156, magic: 257 }
/**
 * The largest size that fits into 11 octal digits. GNU tar stores a larger size in binary, after
 * the byte 0x80.
 */
const OCTAL_MAX = 8 ** 11 - 1

export async function* writeTar(
  files: readonly TarFile[],
  timeMs: number,
): AsyncGenerator<Uint8Array> {
  for (const { name, bytes, content } of files) {
    const header = Buffer.alloc(BLOCK)
    header.write(name)

    // The mode, the user id and the group id are adjacent fields.
    header.write(['0000600', '0000000', '0000000'].join('\0'), OFFSET.mode)
    if (bytes <= OCTAL_MAX) header.write(octal(bytes, 11), OFFSET.size)
    else header.fill(0x80, OFFSET.size, OFFSET.size + 1).writeUIntBE(bytes, OFFSET.time - 6, 6)
    header.write(octal(Math.floor(timeMs / 1000), 11), OFFSET.time)

    // The checksum is computed while its own field holds spaces. Type 0 is a regular file.
    header.fill(' ', OFFSET.checksum, OFFSET.type).write('0', OFFSET.type)
    header.write(['ustar', '00'].join('\0'), OFFSET.magic)
    const sum = header.reduce((before, byte) => before + byte, 0)
    header.write(`${octal(sum, 6)}\0`, OFFSET.checksum)

    yield header
    yield* content
    yield Buffer.alloc(paddingOf(bytes))
  }
  yield Buffer.alloc(2 * BLOCK)
}

/**
 * Yields the contents of the files, piece by piece. Reads the input to its end.
 * `bytes` is the size of the whole file.
 * @throws Error if the archive is incomplete
 */
export async function* readTar(
  input: AsyncIterable<Buffer>,
): AsyncGenerator<{ readonly name: string; readonly bytes: number; readonly piece: Buffer }> {
  let buffered: Buffer = Buffer.alloc(0)

  // `left` counts the bytes of the current file that are not yielded yet.
  let file = { name: '', bytes: 0, left: 0, padding: 0 }
  let isEnded = false
  let headers = 0
  for await (const chunk of input) {
    buffered = buffered.length === 0 ? chunk : Buffer.concat([buffered, chunk])

    // Inside a file, the loop needs only one buffered byte to go on. At the end of a file, it needs
    // the file's padding and the whole next header.
    while (buffered.length >= (file.left > 0 ? 1 : file.padding + BLOCK)) {
      if (file.left > 0) {
        const piece = buffered.subarray(0, file.left)
        buffered = buffered.subarray(piece.length)
        file.left -= piece.length
        yield { name: file.name, bytes: file.bytes, piece }
        continue
      }

      // The next header follows the padding. A header without a name ends the archive.
      const header = buffered.subarray(file.padding, file.padding + BLOCK)
      buffered = buffered.subarray(file.padding + BLOCK)
      if (++headers > HEADERS_MAX) throw new Error('it is not a backup of raft-nginx')
      const left = sizeIn(header)
      const name = header.toString('utf8', 0, header.indexOf(0))
      file = { name, bytes: left, left, padding: paddingOf(left) }
      isEnded = file.name === ''
    }
  }
  if (!isEnded) throw new Error('the tar archive is incomplete')
}

function sizeIn(header: Buffer): number {
  if (header[OFFSET.size] === 0x80) return header.readUIntBE(OFFSET.time - 6, 6)
  return Math.max(0, Number.parseInt(header.toString('latin1', OFFSET.size, OFFSET.time), 8) || 0)
}

function paddingOf(bytes: number): number {
  return (BLOCK - (bytes % BLOCK)) % BLOCK
}

function octal(value: number, digits: number): string {
  return value.toString(8).padStart(digits, '0')
}
