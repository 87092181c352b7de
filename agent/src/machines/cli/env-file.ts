/**
 * Reads the file of `--env-file`. Node's `parseEnv` reports no mistakes, and cuts a password at its `#`. No message quotes the
 * file, because any part of it may be a secret.
 */

import { createReadStream } from 'node:fs'
import { buffer } from 'node:stream/consumers'
import { usageError } from '../../cli/command-error.ts'
import { decodeText } from '../../lib/os/files.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { sizeText } from '../../lib/pure/format.ts'
import { ENV_NAME, machineEnv } from '../../types/machines.ts'

const ENV_FILE_BYTES_MAX = 256 * 1024
const BLANKS_AND_COMMENTS = /^(?:\s|#[^\n]*)*/
const NAME = /^(?:export[ \t]+)?([^\s=]+)[^\S\n]*=/
const QUOTED = /^[^\S\n]*(?:"((?:\\.|[^"\\])*)"|'([^']*)'|`([^`]*)`)[^\S\n]*(?=[#\n]|$)/s
const ESCAPES: Readonly<Record<string, string>> = { n: '\n', r: '\r' }

/** @param mayBeEmpty for a regular file, which cannot be the output of a command */
export async function readEnvFile(
  file: string,
  mayBeEmpty = false,
): Promise<Record<string, string>> {
  try {
    const bytes = await buffer(createReadStream(file, { end: ENV_FILE_BYTES_MAX }))
    if (bytes.length > ENV_FILE_BYTES_MAX)
      throw new Error(`it is larger than ${sizeText(ENV_FILE_BYTES_MAX)}`)
    const text = decodeText(bytes).replace(/\r\n?/g, '\n')
    const { data, error } = machineEnv.safeParse(parse(text))
    if (error) throw new Error(error.issues[0]?.message)
    // It may be the output of a command that has failed.
    if (Object.keys(data).length === 0 && !mayBeEmpty)
      throw new Error('it has no variables. To delete all secrets, use --no-env-file')
    return data
  } catch (error) {
    throw usageError(`cannot use ${file}: ${messageOf(error)}`)
  }
}

function parse(text: string): Record<string, string> {
  const env: Record<string, string> = {}
  let rest = text.replace(BLANKS_AND_COMMENTS, '')
  try {
    while (rest !== '') {
      const [start = '', name = ''] = NAME.exec(rest) ?? []
      if (!ENV_NAME.test(name))
        throw new Error('is not NAME=VALUE, with a name of letters, digits and _')
      const { value, length } = firstValue(rest.slice(start.length))
      env[name] = value
      rest = rest.slice(start.length + length).replace(BLANKS_AND_COMMENTS, '')
    }
  } catch (error) {
    throw new Error(`line ${text.slice(0, -rest.length).split('\n').length} ${messageOf(error)}`)
  }
  return env
}

/** Reads the value at the start of a text. `length` is the number of characters that it takes there. */
function firstValue(text: string): { value: string; length: number } {
  const [quoted, double, single, backticks = ''] = QUOTED.exec(text) ?? []
  if (quoted !== undefined) {
    const unescaped = double?.replace(/\\([nr"\\$])/g, (_, char: string) => ESCAPES[char] ?? char)
    return { value: unescaped ?? single ?? backticks, length: quoted.length }
  }
  const [bare = ''] = text.split(/\n|\s#/, 1)
  const value = bare.trim()
  if (/^["'`]/.test(value)) throw new Error('has no closing quote, or text after that quote')
  if (/^[“”„‘’]/.test(value)) throw new Error('has typographic quotes: use straight ones')
  return { value, length: bare.length }
}
