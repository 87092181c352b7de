/** What the reader says about a change besides its content: why, whether it goes out in stages, and whether a refusal is accepted. */

import type { Signal } from '../../src/sites/model/stages/api-types.ts'
import type { NOTE_HEADERS } from '../../src/types/changes.ts'
import { shellWord } from './format.ts'

/** A copy, since their file would bring zod into the page. */
const HEADERS: Omit<typeof NOTE_HEADERS, 'claimed'> = {
  message: 'X-Raft-Message',
  via: 'X-Raft-Via',
  byHand: 'X-Raft-By-Hand',
}

export interface Intent {
  readonly message?: string
  /** undefined: as the cluster's default says */
  readonly staged?: boolean | undefined
  /** The differences in the traffic that are intended, so that they do not withdraw a staged change. */
  readonly expect?: readonly Signal[] | undefined
  /** The reader has seen the API's refusal of this change, and wants it anyway. */
  readonly isForced?: boolean
}

export function headersOf({ message = '', staged, expect = [] }: Intent): Record<string, string> {
  const text = message.trim()
  const staging = { ...(staged !== undefined && { staged }), ...(expect.length > 0 && { expect }) }
  return {
    [HEADERS.via]: 'page',
    [HEADERS.byHand]: '1',
    // Half of a surrogate pair cannot be encoded.
    ...(text !== '' && { [HEADERS.message]: encodeURIComponent(text.replace(/\p{Cs}/gu, '?')) }),
    ...(Object.keys(staging).length > 0 && { 'X-Raft-Staging': JSON.stringify(staging) }),
  }
}

/** Adds the options that say the same to a command line. */
export function commandFor(line: string, intent: Intent): string {
  const { message = '', staged, expect = [], isForced } = intent
  const options = [
    ...(isForced ? ['--force'] : []),
    ...(staged === undefined ? [] : [staged ? '--staged' : '--no-staged']),
    ...(expect.length === 0 ? [] : ['--stage-expect', expect.join(',')]),
    ...(message.trim() === '' ? [] : ['-m', shellWord(message.trim())]),
  ]
  // After `--` they would be operands.
  if (line.includes(' -- '))
    return line.replace(/^raft-nginx/, name => [name, ...options].join(' '))
  return [line, ...options].join(' ')
}
