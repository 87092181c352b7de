/**
 * Decides what the certificate at the other end of a connection is worth. TLS has only shown that a trusted CA signed it.
 *
 * - A member has the role that the membership gives it. The role in a certificate counts where the membership is silent.
 * - A recorded key (`member-keys.ts`) is the member's. Another key is taken for a renewal by hand, unless it is revoked, or
 *   a removed voter could have signed it.
 * - A member without a recorded key was added by an operator, who named its address. The host that answers there is meant.
 * - A node that lags does not know the newest voters. The voters that it knows vouch for them (`node/membership.ts`).
 *
 * What must never happen: a removed voter signs a certificate for a member, or for a new name, and is followed as leader.
 */
import type { X509Certificate } from 'node:crypto'
import type { Socket } from 'node:net'
import { isDeepStrictEqual } from 'node:util'
import { fingerprintOf } from '../../lib/os/key-pairs.ts'
import { type HostPort, parseHostPort } from '../../lib/os/sockets.ts'
import type { NodeId } from '../../raft/types.ts'
import { issuerOf, roleInCertificate } from './credentials.ts'
import {
  everyKeyOf,
  type Host,
  isCaBeingReplaced,
  isExposed,
  isIncomplete,
  keysOf,
  type Lines,
  type Proof,
  revocationsIn,
} from './member-keys.ts'
import type { Membership, TransportMember } from './transport.ts'

/** Null if the certificate has a role that this release does not know. @param node the name in it */
export function proofOf(
  node: NodeId,
  certificate: X509Certificate,
  authorities: readonly X509Certificate[],
): Proof | null {
  const role = roleInCertificate(certificate.subjectAltName)
  if (role === 'unknown') return null
  const ca = issuerOf(certificate, authorities)
  const issuer = ca === undefined ? null : fingerprintOf(ca.publicKey)
  return { node, role, key: fingerprintOf(certificate.publicKey), issuer }
}

/** Why a key that is not recorded for a member counts for nothing; null if its certificate decides. */
export function doubtAbout({ node, key, issuer }: Proof, lines: Lines): string | null {
  if (revocationsIn(lines).keys.includes(key))
    return `the key of ${node} was revoked by its removal`
  if (isCaBeingReplaced(lines))
    return `the CA is being replaced, and this key of ${node} is unknown`
  if (!isExposed(lines, issuer)) return null
  return `this key of ${node} is unknown, and a removed voter could have signed its certificate`
}

/** For a name that no member has. */
function isRevoked({ node, key }: Proof, lines: Lines): boolean {
  return everyKeyOf(lines, node).includes(key) || revocationsIn(lines).keys.includes(key)
}

/** Like `doubtAbout`, for a name that no member has. */
export function doubtAboutNewcomer(proof: Proof, lines: Lines): string | null {
  const { node, key } = proof
  if (everyKeyOf(lines, node).includes(key)) return `the key of ${node} was revoked by its removal`
  if (!isIncomplete(revocationsIn(lines))) return doubtAbout(proof, lines)
  return `this key of ${node} is unknown, and may belong to a member that was removed long ago`
}

/** Connections without a certificate have no proof, and nothing is refused to them here. */
export class Trust {
  /** fingerprint of this node's key; null with a shared secret */
  ownKey: string | null = null
  readonly #proofs = new WeakMap<Socket, Proof>()
  #members: ReadonlyMap<NodeId, TransportMember> = new Map()
  #lines: Lines = new Map()
  #hasKeys = false
  #mayBeStale = true
  #vouched: ReadonlyMap<string, NodeId> | undefined

  setMembership({ members, mayBeStale, ledger = new Map(), vouched }: Membership): void {
    this.#members = new Map(members.map(member => [member.id, member]))
    this.#lines = ledger
    this.#hasKeys = members.some(({ id }) => keysOf(ledger, id).length > 0)
    this.#mayBeStale = mayBeStale
    this.#vouched = mayBeStale ? vouched : undefined
  }

  record(socket: Socket, proof: Proof): void {
    this.#proofs.set(socket, proof)
  }

  keyOf(socket: Socket): string | null {
    return this.#proofs.get(socket)?.key ?? null
  }

  /**
   * Why the certificate is refused; null if it is not. Whether its name has to be a member's is for the caller to decide.
   * @param dialled the address, if this node has opened the connection
   */
  refusalOf(socket: Socket, dialled: HostPort | null = null): string | null {
    const proof = this.#proofs.get(socket)
    if (proof === undefined || this.#isVouched(proof)) return null
    const member = this.#members.get(proof.node)
    if (member === undefined) return this.#doubtAboutUnknown(proof)
    const keys = keysOf(this.#lines, member.id)
    if (keys.includes(proof.key)) return null
    if (keys.length === 0 && isDeepStrictEqual(dialled, parseHostPort(member.raftBind))) return null
    if (this.#hasKeys && proof.role === 'replica' && member.role !== 'edge') {
      return `${member.id} is a voter, and this certificate is that of a replica`
    }
    return doubtAbout(proof, this.#lines)
  }

  /** Whether the other end of an accepted connection may only follow the leader. */
  isReplica(socket: Socket): boolean {
    const proof = this.#proofs.get(socket)
    if (proof === undefined || this.#isVouched(proof)) return false
    const member = this.#members.get(proof.node)
    if (member === undefined) return proof.role === 'replica'
    if (member.role !== 'edge') return false
    // While the ledger has no keys, nobody vouches for a replica that an operator has made a voter.
    return this.#hasKeys || !this.#mayBeStale || proof.role === 'replica'
  }

  /** For HTTP. This node's own key is that of root's commands on this host. */
  hostOf(socket: Socket): Host | null {
    const proof = this.#proofs.get(socket)
    if (proof === undefined) return null
    if (proof.key === this.ownKey || this.#isVouched(proof)) return { role: 'voter', proof }
    const member = this.#members.get(proof.node)
    if (member === undefined) {
      return { role: 'stranger', proof, why: `${proof.node} is not a member` }
    }
    const why = this.refusalOf(socket)
    if (why !== null) return { role: 'stranger', proof, why }
    return { role: member.role === 'edge' ? 'replica' : 'voter', proof }
  }

  /** The peer may be a voter that has joined since. Removing that one would be the wrong cure. */
  #doubtAboutUnknown(proof: Proof): string | null {
    const doubt = doubtAboutNewcomer(proof, this.#lines)
    if (doubt === null || !this.#mayBeStale || isRevoked(proof, this.#lines)) return doubt
    return `${doubt}. If ${proof.node} is a member, the node that refuses it was down when it joined: start a voter that this node knows, or see "Replace a node" in the manual's troubleshooting for this node`
  }

  #isVouched({ node, key }: Proof): boolean {
    return this.#vouched?.get(key) === node
  }
}
