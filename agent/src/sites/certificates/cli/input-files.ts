/**
 * Reads the files that are named on the command line of `raft-nginx cert`: certificates, private
 * keys, passphrases and CA roots. Every failure becomes a `CommandError` for the operator. The
 * parsers are imported on demand, because their libraries are large.
 */
import { closeSync, openSync, readSync } from 'node:fs'
import { failure } from '../../../cli/command-error.ts'
import { codeOf, decodeAsciiText } from '../../../lib/os/files.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { ParsedImport } from '../import/import.ts'

const FILE_BYTES_MAX = 1024 * 1024

export function readText(file: string): string {
  return decodeAsciiText(readBytes(file))
}

/** Reads the certificates of a file in any supported format, and returns them as PEM. */
export async function readCertificates(name: string): Promise<string> {
  const { contentsOf } = await import('../import/contents.ts')
  const { certificates } = orFailure(() => contentsOf({ name, bytes: readBytes(name) }))
  if (certificates.length === 0) throw failure(`${name} has no certificate`)
  return certificates.join('')
}

/**
 * Reads and checks the files of `cert import`. In the result, `missingIssuer` is the text of a
 * warning if the chain lacks its intermediate certificate, and otherwise null.
 * @param passphraseFile a file whose first line unlocks encrypted keys and PKCS #12
 */
export async function readImportFiles(
  names: readonly string[],
  passphraseFile?: string,
): Promise<ParsedImport & { readonly missingIssuer: string | null }> {
  const { missingIssuerOf, readImport } = await import('../import/import.ts')
  const files = names.map(name => ({ name, bytes: readBytes(name) }))
  const passphrase = passphraseFile && readText(passphraseFile).split(/\r?\n/)[0]
  const found = orFailure(() => readImport(files, Date.now(), passphrase))
  return { ...found, missingIssuer: missingIssuerOf(found.pair) }
}

function orFailure<Result>(read: () => Result): Result {
  try {
    return read()
  } catch (error) {
    throw failure(messageOf(error))
  }
}

/**
 * Reads a file of at most 1 MiB. It does not rely on the file's size, because the file may be a
 * pipe.
 */
function readBytes(file: string): Buffer {
  const buffer = Buffer.alloc(FILE_BYTES_MAX + 1)
  let length = 0

  try {
    const fd = openSync(file, 'r')
    for (let bytesRead = 1; bytesRead > 0 && length < buffer.length; length += bytesRead) {
      bytesRead = readSync(fd, buffer, length, buffer.length - length, null)
    }
    closeSync(fd)
  } catch (error) {
    const reason = codeOf(error) === 'ENOENT' ? 'there is no such file' : messageOf(error)
    throw failure(`${file}: ${reason}`)
  }

  if (length > FILE_BYTES_MAX) throw failure(`${file} is larger than 1 MiB`)
  return Buffer.from(buffer.subarray(0, length))
}
