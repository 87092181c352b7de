/**
 * Lets an edge believe voters that joined while it was off. It would learn their keys from the log, but they may be the only ones
 * left to sign that log. So whenever there is a new feed key, the leader signs the list of all, and writes it into the ledger:
 *
 *     the edge believes A, B, C        A signed "at 500: A, B, C, D"        D signed "at 900: B, D, E"        E signs a batch
 *
 * A parent gives each new child the lists that lie ahead of the child. Names and values of the lines are stored data.
 */
import { decodeOrNull } from '../../../lib/pure/bytes.ts'
import type { LedgerEdit, LedgerLines } from '../../../raft/ledger.ts'
import { type Handover, readHandover, signHandover } from './batch.ts'
import { HANDOVERS_MAX } from './messages.ts'
import { envelopeOf, type IsSignedBy, type Signer } from './signatures.ts'

/** Followed by the index, in 16 digits. */
const PREFIX = 'edges/handover/'

export interface SignedHandover extends Handover {
  readonly signer: string
  readonly bytes: Uint8Array
}

/** Leaves out what it cannot decode. */
export function decodeHandovers(all: readonly Uint8Array[]): SignedHandover[] {
  const decode = (bytes: Uint8Array) => {
    const envelope = envelopeOf('handover', bytes)
    return { ...readHandover(envelope), signer: envelope.signer, bytes }
  }
  return all.flatMap(bytes => decodeOrNull(decode, bytes) ?? [])
}

/** Oldest first. */
export function handoversIn(ledger: LedgerLines): SignedHandover[] {
  const lines = [...ledger].filter(([name]) => name.startsWith(PREFIX))
  return decodeHandovers(lines.map(([, value]) => Buffer.from(value, 'base64')))
}

/** What the leader has to write; nothing if the last handover has all keys of `now`. */
export function handoverEdits(
  signer: Signer,
  written: readonly SignedHandover[],
  now: Handover,
): LedgerEdit[] {
  const known = new Set(written.at(-1)?.voters.map(({ key }) => key))
  if (now.voters.every(({ key }) => known.has(key))) return []
  const nameOf = ({ index }: Handover) => PREFIX + String(index).padStart(16, '0')
  const dropped = written.slice(0, Math.max(0, written.length + 1 - HANDOVERS_MAX))
  return [
    ...dropped.map(each => ({ name: nameOf(each), value: null })),
    { name: nameOf(now), value: Buffer.from(signHandover(signer, now)).toString('base64') },
  ]
}

/** The handovers after `believed.index` to which a chain of signatures leads from the voters of `believed`. */
export function verifiedHandovers(
  believed: Handover,
  offered: readonly SignedHandover[],
  isSignedBy: IsSignedBy,
): Handover[] {
  const chain: Handover[] = []
  for (const next of offered) {
    const { index, voters } = chain.at(-1) ?? believed
    const signer = voters.find(({ name }) => name === next.signer)
    if (next.index > index && signer && isSignedBy(next.bytes, signer.key)) chain.push(next)
  }
  return chain
}
