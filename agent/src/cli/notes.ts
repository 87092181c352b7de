/** What a command tells the history about its writes: the message of `-m`, its own name, and who runs it. */
import { hostname, userInfo } from 'node:os'
import { InvalidArgumentError, Option } from 'commander'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { NOTE_HEADERS, NOTE_LENGTH_MAX } from '../types/changes.ts'
import type { ProcessIo } from './context.ts'

export const MESSAGE_HINT = '\nWith -m TEXT it gives the reason, for "raft-nginx log".'

/** Help names it by `MESSAGE_HINT`. */
export function messageOption(): Option {
  return new Option('-m, --message <text>').hideHelp().argParser(text => {
    if ([...text].length <= NOTE_LENGTH_MAX) return text
    throw new InvalidArgumentError(`It may have ${NOTE_LENGTH_MAX} characters.`)
  })
}

/** `user@host`; behind sudo, the user who has called it. */
export function claimedAuthor({ env }: Pick<ProcessIo, 'env'>): string {
  const { RAFT_NGINX_AUTHOR: given, SUDO_USER: caller } = env
  // In a container, the user may have no name.
  const user = caller ?? parsedOrNull(() => userInfo().username) ?? process.getuid?.()
  return given || `${user}@${hostname()}`
}

/** @param via the command, such as `redirect import`. Its arguments may be secret */
export function noteHeaders(io: ProcessIo, via: string, message = ''): Record<string, string> {
  const isByHand = io.stdin.isTTY || io.stderr.isTTY
  const notes = [
    [NOTE_HEADERS.via, via],
    [NOTE_HEADERS.claimed, claimedAuthor(io)],
    [NOTE_HEADERS.message, message],
    [NOTE_HEADERS.byHand, isByHand ? '1' : ''],
  ] as const
  const encoded = (text: string): string =>
    encodeURIComponent([...text].slice(0, NOTE_LENGTH_MAX).join(''))
  return Object.fromEntries(notes.flatMap(([name, text]) => (text ? [[name, encoded(text)]] : [])))
}
