/** What a voter tells its peers, so that one that has missed changes of the membership accepts the leader. */

import { ByteReader, ByteWriter } from '../../lib/pure/bytes.ts'
import { type Configuration, memberOf } from '../../raft/configuration.ts'
import type { NodeId } from '../../raft/types.ts'
import { NOTICE, NOTICE_BYTES_MAX } from '../api/notices.ts'
import { keysOf } from '../peers/member-keys.ts'
import type { VouchedLeader } from '../peers/transport.ts'

/** Null if no key is recorded. Voters that do not fit into a notice are left out. */
export function encodeVoterKeys({ members, ledger }: Configuration): Uint8Array | null {
  if (ledger === undefined) return null
  const writer = new ByteWriter().u8(NOTICE.voterKeys)
  for (const { id } of members.filter(({ role }) => role !== 'edge')) {
    for (const key of keysOf(ledger, id)) {
      if (writer.length + id.length + key.length + 2 <= NOTICE_BYTES_MAX)
        writer.ascii(id).ascii(key)
    }
  }
  return writer.length > 1 ? writer.view() : null
}

/** @throws DecodeError */
export function decodeVoterKeys(notice: Uint8Array): Map<string, NodeId> {
  const reader = new ByteReader(notice.subarray(1))
  const voters = new Map<string, NodeId>()
  while (reader.remaining > 0) {
    const id = reader.ascii() as NodeId
    voters.set(reader.ascii(), id)
  }
  return voters
}

/**
 * Only the leader's incarnation is vouched for. A leader has every committed entry. Any other member that was added again
 * may still have an empty log, and would vote for the node that lags.
 * @returns null if it is not recorded
 */
export function encodeLeader(configuration: Configuration, leader: NodeId): Uint8Array | null {
  const incarnation = memberOf(configuration, leader)?.incarnation ?? ''
  if (incarnation === '') return null
  return new ByteWriter().u8(NOTICE.leaderIncarnation).ascii(leader).ascii(incarnation).view()
}

/** @throws DecodeError */
export function decodeLeader(notice: Uint8Array): VouchedLeader {
  const reader = new ByteReader(notice.subarray(1))
  return { id: reader.ascii() as NodeId, incarnation: reader.ascii() }
}
