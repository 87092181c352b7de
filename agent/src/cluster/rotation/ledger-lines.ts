/**
 * Reads and edits the ledger lines (records) in which a rotation of secrets keeps its state, so
 * that any leader can continue it. The ledger is a small table of text that is replicated as part
 * of Raft's configuration. The lines hold nothing secret. Later releases must still read these
 * names and values.
 *
 *     rotation/state       the `Rotation`, also after it has ended
 *     rotation/ca          while the CA is replaced: the new CA's certificate, or `-` if none yet
 *     rotation/node/gw2    while the CA is replaced: the next certificate of the member gw2
 *
 * While `rotation/ca` (`CA_ROTATION`) exists, no member is added, and a peer is accepted only with
 * a key that the ledger records for it (`store/peers/member-keys.ts`).
 */
import { X509Certificate } from 'node:crypto'
import { fingerprintOf } from '../../lib/os/key-pairs.ts'
import type { Ledger } from '../../platform/ledger.ts'
import type { LedgerEdit } from '../../raft/ledger.ts'
import { asNodeId, type NodeId } from '../../raft/types.ts'
import {
  CA_ROTATION,
  formerVotersEdit,
  formerVotersIn,
  keyEdits,
} from '../../store/peers/member-keys.ts'
import { isRunning, partOf, type Rotation } from './plan.ts'

const STATE = 'rotation/state'
const NODES = 'rotation/node/'
const JOIN_TOKENS = 'join/token/'
const NO_CA_YET = '-'

export type LedgerReader = Pick<Ledger, 'get' | 'list'>

export function rotationIn(lines: LedgerReader): Rotation | null {
  return JSON.parse(lines.get(STATE) ?? 'null') as Rotation | null
}

export function newCaIn(lines: LedgerReader): X509Certificate {
  return new X509Certificate(lines.get(CA_ROTATION) ?? '')
}

export function nextCertificateIn(lines: LedgerReader, node: NodeId): X509Certificate {
  return new X509Certificate(lines.get(NODES + node) ?? '')
}

/** Returns the edits that store `next`, on the condition that the ledger still holds `before`. */
export function stateEdits(
  lines: LedgerReader,
  before: Rotation | null,
  next: Rotation,
): LedgerEdit[] {
  const state = {
    name: STATE,
    value: JSON.stringify(next),
    ifValue: before && JSON.stringify(before),
  }

  // The step `ca-keys` creates the new certificates, and only the later steps that replace the CA
  // need them. Any other state deletes them.
  const isAboutCa = isRunning(next) && partOf(next.step) === 'ca'
  if (isAboutCa && next.step !== 'ca-keys') return [state]
  const ca = { name: CA_ROTATION, value: isAboutCa ? NO_CA_YET : null }
  return [state, ca, ...deletions(lines, NODES)]
}

/**
 * Returns the edits that publish the new CA and the members' next certificates. `keyEdits` sets the
 * keys with which peers accept a member. Peers then accept both a member's present key and its next
 * key, until the edits of `finishCaChangeEdits` are applied.
 */
export function certificateEdits(
  lines: LedgerReader,
  ca: X509Certificate,
  members: readonly { id: NodeId; present: X509Certificate; next: X509Certificate }[],
): LedgerEdit[] {
  return [
    { name: CA_ROTATION, value: String(ca) },
    ...members.flatMap(({ id, present, next }) => [
      { name: NODES + id, value: String(next) },
      ...keyEdits(lines, id, [fingerprintOf(present.publicKey), fingerprintOf(next.publicKey)]),
    ]),
  ]
}

/**
 * Returns the edits that complete the change of the CA. The edits remove the members' old keys, and
 * delete the join tokens, because those name the old CA. The ledger also lists removed voters that
 * may have kept a CA's key. The edits drop a voter from that list, unless it may know the new CA's
 * key.
 */
export function finishCaChangeEdits(lines: LedgerReader): LedgerEdit[] {
  const keys = [...lines.list(NODES)].flatMap(([id, pem]) =>
    keyEdits(lines, asNodeId(id), [fingerprintOf(new X509Certificate(pem).publicKey)]),
  )
  const ca = fingerprintOf(newCaIn(lines).publicKey)
  // A former voter's `authorities` are the CAs whose key it may have kept.
  const holdersOfNewCa = formerVotersIn(lines).filter(({ authorities }) => authorities.includes(ca))
  return [...keys, formerVotersEdit(lines, holdersOfNewCa), ...deletions(lines, JOIN_TOKENS)]
}

function deletions(lines: LedgerReader, prefix: string): LedgerEdit[] {
  return [...lines.list(prefix).keys()].map(name => ({ name: prefix + name, value: null }))
}
