/**
 * Reads the keys that an operator gives to a restore: the recovery key, which decrypts scheduled
 * backups, and `certificates.key`, which decrypts the private keys of the stored certificates. No
 * error message shows any part of a key.
 */
import { createInterface } from 'node:readline'
import { Writable } from 'node:stream'
import { failure, usageError } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { readNamedFile } from '../../cli/read-file.ts'
import { decodeAsciiText } from '../../lib/os/files.ts'
import { parseKeyFile, type StoreKey } from '../../platform/key-file.ts'
import { isRecoveryKey } from '../archive/archive.ts'

const KEY_FILE_BYTES_MAX = 64 * 1024
/**
 * Matches a recovery key, even if it has spaces between its characters, or is wrapped over several
 * lines that begin with `>`, as in a quoted email. The lookahead keeps a key that was cut off
 * from swallowing the start of the next one.
 */
const SPACED_KEY = /AGE\W*SECRET\W*KEY\W*1(?=((?:[\s>]*[0-9A-Z]){58}))/gi

/**
 * Reads all recovery keys of a file. A file may have several: `backups set --new-key >> FILE`
 * appends a new key, and the earlier backups still need the old key.
 * @param file the file's path; `-` reads standard input, and undefined asks at a terminal
 * @throws CommandError
 */
export async function readRecoveryKeys(
  context: Context,
  file: string | undefined,
): Promise<string[]> {
  if (/AGE-SECRET-KEY-1/i.test(file ?? '')) {
    throw usageError(
      '--recovery-key takes a file, not the key itself, because other users can see a command line. Name a file, or leave the option out and enter the key at the prompt',
    )
  }

  const usesPrompt = file === undefined || (file === '-' && context.stdin.isTTY)
  const text = usesPrompt ? await askForKey(context) : await readText(context, file)

  const secrets: string[] = []
  for (const [, spaced = ''] of text.matchAll(SPACED_KEY)) {
    const secret = `AGE-SECRET-KEY-1${spaced.replaceAll(/\W/g, '').toUpperCase()}`
    if (await isRecoveryKey(secret)) secrets.push(secret)
  }
  if (secrets.length > 0) return secrets
  throw failure(usesPrompt || file === '-' ? whyNoKey(text) : `${file}: ${whyNoKey(text)}`)
}

function whyNoKey(text: string): string {
  if (/AGE\W*SECRET\W*KEY\W*1/i.test(text)) return 'the recovery key is incomplete or mistyped'
  const hint = /\bage1[0-9a-z]{58}/.test(text) ? '; age1… is only the public key' : ''
  return `a recovery key begins with AGE-SECRET-KEY-1${hint}`
}

/** Reads a copy of `certificates.key`. @throws CommandError */
export async function readCertificatesKey(context: Context, file: string): Promise<StoreKey[]> {
  return parseKeyFile(await readText(context, file), file)
}

function readText(context: Context, file: string): Promise<string> {
  const tooLarge = `the file is too large for a recovery key: it may have at most ${KEY_FILE_BYTES_MAX / 1024} KiB`
  return readNamedFile(context, file, { bytesMax: KEY_FILE_BYTES_MAX, tooLarge }, decodeAsciiText)
}

async function askForKey({ stdin, stderr }: Context): Promise<string> {
  if (!stdin.isTTY) {
    throw usageError('the backup is encrypted: give its recovery key with --recovery-key FILE')
  }
  // The key is not echoed: readline turns off the terminal's echo, and its own output is discarded.
  const output = new Writable({ write: (_chunk, _encoding, done) => done() })
  const lines = createInterface({ input: stdin, output, terminal: true })
  stderr.write('recovery key (not shown): ')
  let key = ''
  for await (key of lines) if (!key.startsWith('#')) break
  lines.close()
  stderr.write('\n')
  return key
}
