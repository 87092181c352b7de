import { asLogIndex, asTerm, type Entry } from '../../src/raft/types.ts'

export const bytes = (text: string): Uint8Array => new Uint8Array(Buffer.from(text))

/** One empty command for each term, beginning after index `after`. */
export function entriesOf(terms: readonly number[], after = 0): Entry[] {
  return terms.map((term, at) => ({
    index: asLogIndex(after + at + 1),
    term: asTerm(term),
    kind: 'command',
    payload: bytes(''),
  }))
}
