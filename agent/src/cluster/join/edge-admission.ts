/**
 * Decides whether a join token admits hosts as edges, and plans their entries in the roster (the list of edges).
 * `token-keeper.ts` applies the plan on the leader. An edge is a gateway that is not a Raft member. An "applicant" is a
 * host that runs `raft-nginx join` with a token for edges.
 *
 * Join tokens are recorded in the ledger, a table that is part of Raft's configuration and must therefore stay small.
 * One token may admit thousands of edges, so the token's record in the ledger does not list them. With the key-value
 * engine, the record does not even count the token's uses. They are counted in a hidden key of the store, which
 * is written by the same log entry that adds the edges.
 */

import type { JoinRecord } from '../../platform/join-records.ts'
import { type RecordReader, Records } from '../../platform/records.ts'
import { EdgesRefused, type RosterDraft } from '../../server/edges/roster/draft.ts'
import {
  type ClusterState,
  requireValidRecord,
  tokenRecordEdit,
  tokenRefusal,
} from './admission.ts'
import type { AdmittedEdge, Applicant, EdgeAdmissions, EdgeVerdict } from './edge-messages.ts'
import { TOKEN_TTL_MS_MAX } from './join-token.ts'
import { shortTokenId } from './messages.ts'
import { JoinRefused } from './registrar.ts'

/**
 * How often each token was used, by the token's hash. The format is stored, so it must not change.
 */
const USES = new Records<number>('edges/uses/')

/**
 * Returns the uses of a token that are counted in a hidden key, and not in its ledger record.
 * @param store the key-value store, or null if the cluster has another engine
 */
export function usesCountedInStore(store: RecordReader | null, hash: string): number {
  return (store && USES.getNow(store, hash)?.json()) ?? 0
}

/**
 * Decides on each applicant, and writes the changes into the draft of the roster: the changes that
 * the next log entry will make. `state.keys` is the key-value store, or null. The refusal of one
 * applicant does not stop the others.
 * @throws JoinRefused if the token is not valid
 */
export function planEdgeAdmissions(
  state: ClusterState & { readonly keys: RecordReader | null; readonly featureLevel: number },
  draft: RosterDraft,
  { token, applicants }: EdgeAdmissions,
): EdgeVerdict[] {
  const record = requireValidRecord(state, token, 'edge')
  const usesInStore = usesCountedInStore(state.keys, token.hash)
  const usesLeftBefore = (record.usesLeft ?? 0) - usesInStore
  const id = shortTokenId(token)
  const tokenUse = { id, record, usesLeft: usesLeftBefore, nowMs: state.nowMs }

  const verdicts = applicants.map((applicant): EdgeVerdict => {
    try {
      return admit(draft, tokenUse, applicant, state.featureLevel)
    } catch (error) {
      if (error instanceof EdgesRefused) return { code: 'BAD_CHANGE', why: error.message }
      if (error instanceof JoinRefused) return { code: 'BAD_JOIN_TOKEN', why: error.message }
      throw error
    }
  })

  const { usesLeft } = tokenUse
  // The uses are saved in the same log entry: by an edit of the ledger, or by a write to the store.
  if (state.keys === null)
    draft.edits.push(tokenRecordEdit(state, token.hash, { ...record, usesLeft }))
  else {
    const uses = usesInStore + usesLeftBefore - usesLeft
    draft.operations.push(USES.set(token.hash, uses, { ttlMs: 2 * TOKEN_TTL_MS_MAX }))
  }
  return verdicts
}

/** The state of a token while a batch of applicants is admitted. `admit` changes `usesLeft`. */
interface TokenUse {
  readonly id: string
  readonly record: JoinRecord
  readonly nowMs: number
  usesLeft: number
}

/**
 * Carries out one applicant's step. `check` changes nothing, `join` adds the edge, and `withdraw`
 * removes it again. The applicant gets the first of its `names` that no node has.
 */
function admit(
  draft: RosterDraft,
  tokenUse: TokenUse,
  applicant: Applicant,
  featureLevel: number,
): AdmittedEdge {
  // `key` is the applicant's public key, and `address` is where other edges can get the log from it. `level` is its
  // feature level, which says which kinds of log entries it can read.
  const { step, names, key, address, level } = applicant
  const { labels } = tokenUse.record
  const [firstName = ''] = names
  // `wasEdge` says whether the roster already had an edge with the applicant's key.
  const admittedAs = (node: string, wasEdge: boolean) => ({ node, wasEdge, labels: { ...labels } })

  const listed = names.map(name => draft.get(name)).find(edge => edge?.key === key)
  if (step === 'withdraw') {
    if (listed?.token === tokenUse.id && draft.remove(listed.name)) tokenUse.usesLeft++
    return admittedAs(listed?.name ?? firstName, Boolean(listed))
  }

  if (listed) {
    // The roster has this key already. The host is repeating an interrupted `join`, perhaps with
    // another feed address, which is then stored.
    if (step === 'join' && listed.address !== address && listed.token === tokenUse.id) {
      draft.remove(listed.name)
      draft.add({ ...listed, address }, labels)
    }
    return admittedAs(listed.name, true)
  }

  if (level < featureLevel) {
    throw new EdgesRefused(
      'the cluster uses features of a newer release than this host has: install the same release as on the members, and join again',
    )
  }
  if (tokenUse.usesLeft <= 0) throw tokenRefusal('is used up', 'edge')

  // If an existing edge has the applicant's first name and its address, the applicant is that same
  // host after a reinstallation. It must not join under its second name, which would list the host
  // twice. So the first name is chosen, and `draft.check` refuses it as taken.
  const isRebuilt = address !== null && draft.get(firstName)?.address === address
  const name =
    (!isRebuilt && names.find(candidate => draft.holderOf(candidate) === null)) || firstName
  draft.check(name, labels)
  if (step === 'join') {
    const joinedAt = Math.floor(tokenUse.nowMs)
    draft.add({ name, key, address, token: tokenUse.id, joinedAt }, labels)
    tokenUse.usesLeft--
  }
  return admittedAs(name, false)
}
