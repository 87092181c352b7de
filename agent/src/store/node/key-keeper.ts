/** The leader's part of `peers/member-keys.ts`: records the key of each member, and revokes it when the member goes. */

import {
  type Configuration,
  type Member,
  type MembershipChange,
  memberOf,
  planChange,
} from '../../raft/configuration.ts'
import { LEDGER_LEVEL, type LedgerEdit, NO_LINES } from '../../raft/ledger.ts'
import { asNodeId, type NodeId } from '../../raft/types.ts'
import {
  everyKeyOf,
  formerVotersEdit,
  formerVotersIn,
  isCaBeingReplaced,
  keyEdits,
  keysOf,
  MEMBER_PREFIX,
  returnsEdit,
  returnsIn,
  revocationEdit,
  revocationsIn,
} from '../peers/member-keys.ts'

/** Only agents with certificates have these. Keys and CAs are named by their fingerprints. */
export interface KeySource {
  /** The keys with which a member is connected now. For this node: its own. */
  inUse(member: NodeId): readonly string[]
  /** The CAs whose key a voter may have. */
  sharedAuthorities(): readonly string[]
}

/** No event tells that this node's own key was replaced. */
const CHECK_MS = 5_000

const CA_BEING_REPLACED =
  'no member is added while the CA is being replaced: see raft-nginx rotate status'

export class KeyKeeper {
  readonly #source: KeySource
  #checked: Configuration | null = null
  #checkedAt = 0
  #isWriting = false

  constructor(source: KeySource) {
    this.#source = source
  }

  onPeerConnected(): void {
    this.#checked = null
  }

  /** Call it regularly on the leader. */
  tick(
    configuration: Configuration,
    now: number,
    change: (change: MembershipChange) => Promise<unknown>,
  ): void {
    if (this.#isWriting || configuration.featureLevel < LEDGER_LEVEL) return
    if (configuration === this.#checked && now - this.#checkedAt < CHECK_MS) return
    const ledger = configuration.members.flatMap(({ id }) => this.#newKey(configuration, id))
    if (ledger.length === 0 && goneFrom(configuration, configuration).length === 0) {
      this.#checked = configuration
      this.#checkedAt = now
      return
    }
    this.#isWriting = true
    void change({ kind: 'ledger', ledger }).then(() => {
      this.#isWriting = false
    })
  }

  /** The change with the revocations that it causes, so that both are one entry. A text says why it is refused. */
  complete(before: Configuration, change: MembershipChange): MembershipChange | string {
    if (before.featureLevel < LEDGER_LEVEL) return change
    const plan = planChange(before, { ...change, ledger: [] })
    if (plan.kind === 'refused') return change
    const after = plan.kind === 'changed' ? plan.configuration : before
    const { ledger: lines = NO_LINES } = before
    const added = after.members.filter(({ id }) => memberOf(before, id) === null)
    if (added.length > 0 && isCaBeingReplaced(lines)) return CA_BEING_REPLACED
    const left = before.members.filter(({ id }) => isOut(memberOf(after, id)))
    const gone = goneFrom(before, after)
    if (added.length + left.length + gone.length === 0) return change
    const { keys, exposed } = revocationsIn(lines)
    const voters = left.filter(({ role, incarnation }) => role !== 'edge' && incarnation !== '')
    const authorities = voters.length > 0 ? this.#source.sharedAuthorities() : []
    const former = voters.map(({ id }) => ({ node: id, keys: keysOf(lines, id), authorities }))
    const revoked = gone.flatMap(id => [...everyKeyOf(lines, id), ...this.#usedBy(before, id)])
    const moved = [...added, ...left].map(({ id }) => id)
    const edits: LedgerEdit[] = [
      revocationEdit(lines, {
        keys: [...keys, ...revoked],
        exposed: [...exposed, ...authorities],
      }),
      ...(authorities.length > 0
        ? [formerVotersEdit(lines, [...formerVotersIn(lines), ...former])]
        : []),
      returnsEdit(
        lines,
        returnsIn(lines).filter(({ node }) => !moved.includes(node)),
      ),
      ...gone.map(id => {
        const name = MEMBER_PREFIX + id
        return { name, value: null, ifValue: lines.get(name) ?? null }
      }),
    ]
    return { ...change, ledger: [...edits, ...(change.ledger ?? [])] }
  }

  #usedBy(configuration: Configuration, id: NodeId): readonly string[] {
    return memberOf(configuration, id) === null ? [] : this.#source.inUse(id)
  }

  /** `Trust` has accepted every key that is in use. After a renewal, one of two connections still has the old key. */
  #newKey({ ledger: lines = NO_LINES }: Configuration, id: NodeId): LedgerEdit[] {
    const inUse = this.#source.inUse(id)
    const recorded = keysOf(lines, id)
    if (recorded.length > 0 && isCaBeingReplaced(lines)) return []
    const known = everyKeyOf(lines, id)
    const isOutdated = inUse.every(key => !recorded.includes(key))
    const key = inUse.find(each => !known.includes(each)) ?? (isOutdated ? inUse[0] : undefined)
    return key === undefined ? [] : keyEdits(lines, id, [key])
  }
}

function isOut(member: Member | null): boolean {
  return member === null || member.role === 'leaving'
}

/**
 * The members that a change removes, and the names that have a key without being members: Raft ends joint consensus by itself.
 * Such a key is revoked also if the change adds its name again.
 */
function goneFrom(before: Configuration, after: Configuration): NodeId[] {
  const removed = before.members.map(({ id }) => id).filter(id => memberOf(after, id) === null)
  const withKeys = [...(before.ledger ?? NO_LINES).keys()]
    .filter(name => name.startsWith(MEMBER_PREFIX))
    .map(name => asNodeId(name.slice(MEMBER_PREFIX.length)))
  return [...removed, ...withKeys.filter(id => memberOf(before, id) === null)]
}
