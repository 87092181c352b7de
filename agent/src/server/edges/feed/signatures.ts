/**
 * What a voter signs. Edges store these bytes and pass them on unchanged, so the format never changes: a new field needs a new
 * version, which a voter may use only from a new feature level on.
 *
 *     kind u8 │ version u8 │ restored index f64 │ name of the voter │ body │ Ed25519 signature
 *
 * The signature covers the name of the cluster and all bytes before it. The restored index tells a cluster from one that was
 * made from its backup under the same name.
 */
import { hash, type KeyObject, sign, verify } from 'node:crypto'
import { ByteReader, ByteWriter, DecodeError } from '../../../lib/pure/bytes.ts'
import { publicKeyOf } from '../roster/keys.ts'

/** Batches and snapshots travel as they are, so messages.ts uses other numbers. */
export const SIGNED = { batch: 1, snapshot: 2, clock: 3, handover: 4 } as const
type Kind = keyof typeof SIGNED

const VERSION = 1
const SIGNATURE_BYTES = 64

export interface Signer {
  readonly cluster: string
  /** see `restoredIndex` */
  readonly restored: number
  readonly name: string
  readonly key: KeyObject
}

/** Nothing in it counts before `isSignedBy` has said so. */
export interface Envelope {
  readonly restored: number
  readonly signer: string
  readonly body: ByteReader
  readonly bytes: Uint8Array
}

export function seal(signer: Signer, kind: Kind, write: (body: ByteWriter) => void): Uint8Array {
  const writer = new ByteWriter().u8(SIGNED[kind]).u8(VERSION).f64(signer.restored)
  write(writer.ascii(signer.name))
  const signature = sign(null, signedText(signer.cluster, writer.view()), signer.key)
  // A copy, so that a batch that is kept does not hold the writer's spare memory.
  return writer.raw(signature).view().slice()
}

/** @throws DecodeError */
export function envelopeOf(kind: Kind, bytes: Uint8Array): Envelope {
  if (bytes.length < SIGNATURE_BYTES) throw new DecodeError('the signature is missing')
  const body = new ByteReader(bytes.subarray(0, -SIGNATURE_BYTES))
  body.expect(SIGNED[kind], 'kind of signed message')
  body.expect(VERSION, `version of a signed ${kind}`)
  return { restored: body.f64(), signer: body.ascii(), body, bytes }
}

/** Whether the owner of the public key `key` has signed these bytes for this cluster. */
export type IsSignedBy = (bytes: Uint8Array, key: string) => boolean

export function signatureCheck(cluster: string): IsSignedBy {
  let last: { readonly text: string; readonly key: KeyObject } | null = null
  return (bytes, text) => {
    if (last?.text !== text) last = { text, key: publicKeyOf(text) }
    const signed = signedText(cluster, bytes.subarray(0, -SIGNATURE_BYTES))
    return verify(null, signed, last.key, bytes.subarray(-SIGNATURE_BYTES))
  }
}

/** The first words keep it apart from what the same key signs in TLS. */
function signedText(cluster: string, bytes: Uint8Array): Buffer {
  return Buffer.from(`raft-nginx feed ${cluster} ${hash('sha256', bytes)}`)
}
