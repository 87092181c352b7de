/** What a stolen feeder may do to its children. Otherwise it runs the real code, so it goes on offering itself as fresh. */
import type { KeyObject } from 'node:crypto'
import { readBatchHead, readEntries, signBatch } from '../../../../src/server/edges/feed/batch.ts'
import { type Down, decodeDown, encodeDown } from '../../../../src/server/edges/feed/messages.ts'
import { envelopeOf } from '../../../../src/server/edges/feed/signatures.ts'
import { createTreeKey } from '../../../../src/server/edges/roster/keys.ts'
import type { Chance } from '../../../raft/simulation/chance.ts'
import type { Tamper } from './network.ts'
import type { Time } from './time.ts'

export const CLUSTER = 'prod'

export type Lie = (around: { readonly chance: Chance; readonly time: Time }) => Tamper

/** @param change returns what is sent instead */
function replacing<Kind extends Down['kind']>(
  kind: Kind,
  change: (message: Down & { readonly kind: Kind }) => readonly Down[],
): Tamper {
  return (bytes, send) => {
    const message = decodeDown(bytes)
    if (message?.kind !== kind) return send(bytes)
    for (const each of change(message as Down & { kind: Kind })) send(encodeDown(each))
  }
}

function flipped(bytes: Uint8Array, chance: Chance): Uint8Array {
  const at = chance.within(1, bytes.length - 1)
  return Uint8Array.from(
    bytes,
    (byte, index) => byte ^ (index === at ? 1 << chance.within(0, 7) : 0),
  )
}

/** @param host null: the batches keep the name of their signer */
export function forgesAs({ key, host }: { key: KeyObject; host: { name: string } | null }): Lie {
  return () =>
    replacing('batch', batch => {
      const envelope = envelopeOf('batch', batch.bytes)
      const head = readBatchHead(envelope)
      const entries = readEntries(envelope).map(entry => ({ ...entry, payload: Uint8Array.of(6) }))
      const signer = { cluster: CLUSTER, restored: 0, name: host?.name ?? envelope.signer, key }
      return [{ ...batch, bytes: signBatch(signer, head, entries).bytes }]
    })
}

export const LIES = {
  alters: ({ chance }) =>
    replacing('batch', batch => [{ ...batch, bytes: flipped(batch.bytes, chance) }]),
  'signs other entries': forgesAs({ key: createTreeKey(), host: null }),
  drops: ({ chance }) => replacing('batch', batch => (chance.happens(0.3) ? [] : [batch])),
  withholds: () => replacing('batch', () => []),
  'withholds, and wavers whether it is cut off': ({ time }) => {
    let isWavering = false
    const withhold = replacing('batch', () => [])
    return (bytes, send) => {
      withhold(bytes, send)
      if (isWavering || decodeDown(bytes)?.kind !== 'batch') return
      isWavering = true
      const advert = { stance: 'open', index: 0, children: 0, leader: '' } as const
      for (let turn = 0; turn < 100; turn++) {
        const told = { ...advert, path: ['?', '?'], others: [], isFresh: turn % 2 === 0 }
        time.after(turn * 300, () => send(encodeDown({ kind: 'advert', advert: told })))
      }
    }
  },
  'repeats the first batch': () => {
    let first: Down | undefined
    return replacing('batch', batch => {
      first ??= batch
      return [first ?? batch]
    })
  },
  /** It sends batches ever later, and answers each nonce at once. */
  trickles: ({ time }) => {
    let dueAt = 0
    return (bytes, send) => {
      if (decodeDown(bytes)?.kind !== 'batch') return send(bytes)
      dueAt = Math.max(dueAt, time.now) + 2_000
      time.after(dueAt - time.now, () => send(bytes))
    }
  },
  /** With a clock that was signed before the child asked, delayed batches would look young. */
  'reuses a clock': ({ time }) => {
    const DELAY_MS = 8_000
    let first: Uint8Array | null = null
    const reuse = replacing('clock', clock => {
      first ??= clock.signed
      return [{ ...clock, signed: first }]
    })
    return (bytes, send) => {
      const isLate = ['batch', 'gap'].includes(decodeDown(bytes)?.kind ?? '')
      if (isLate) time.after(DELAY_MS, () => send(bytes))
      else reuse(bytes, send)
    }
  },
  'alters snapshots': ({ chance }) => {
    const chunks = replacing('chunk', chunk => [{ ...chunk, bytes: flipped(chunk.bytes, chance) }])
    const gaps = replacing('batch', () => [{ kind: 'gap' }])
    return (bytes, send) => gaps(bytes, changed => chunks(changed, send))
  },
  'sends nothing but snapshots': () => replacing('batch', () => [{ kind: 'gap' }]),
} satisfies Record<string, Lie>
