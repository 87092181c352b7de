/**
 * Defines the state of a rotation of secrets (`raft-nginx rotate`), and the functions that compute
 * its next state, without I/O. A part is a group of secrets that the operator can name, such as
 * `ca`. Each part takes one or more steps, which `rotator.ts` describes.
 *
 * The parts are `ca` (the cluster's CA and the nodes' keys), `key-file` (the key in
 * `certificates.key`, which encrypts the private keys in the store), `account` (the ACME account
 * key) and `sites` (the keys of the sites' certificates).
 */
import {
  type Item,
  KINDS,
  type Kind,
  type MemberReport,
  PARTS,
  type Part,
  type RotationRequest,
} from '../../types/rotation.ts'

/**
 * The steps in order, each with its part. `issue` waits until the ACME CAs have issued the new
 * certificates and the gateways serve them. These names are stored in the ledger, the small
 * replicated table that holds a rotation's state.
 */
const PART_OF_STEP = {
  'ca-keys': 'ca',
  'ca-trust': 'ca',
  'ca-switch': 'ca',
  'ca-retire': 'ca',
  'ca-share': 'ca',
  'key-share': 'key-file',
  'key-switch': 'key-file',
  account: 'account',
  sites: 'sites',
  issue: null,
  ended: null,
} as const satisfies Record<string, Part | null>

export type Step = keyof typeof PART_OF_STEP
const STEPS = Object.keys(PART_OF_STEP) as Step[]

/** The fields that identify a rotation. They are set when it begins. */
export interface RotationStart {
  /** A random id. */
  readonly id: string
  /** The start time in Unix ms. */
  readonly since: number
  /** The log index at the start. A stolen host may know whatever was stored up to it. */
  readonly index: number
  /** The ids of the members that get the new secrets. */
  readonly members: readonly string[]
}

/** The state of a rotation, as the ledger stores it in the record `rotation/state`. */
export interface Rotation extends RotationStart {
  /** The parts that the operator has asked for. */
  readonly asked: readonly Part[]
  /** The requested parts that the cluster can replace. */
  readonly parts: readonly Part[]
  /** Whether the replaced certificates of sites are to be revoked. */
  readonly revoke: boolean
  readonly step: Step
  readonly isCancelled: boolean
  /**
   * Whether this rotation has superseded an earlier rotation that was past its point of no return
   * (see `isPastPointOfNoReturn`). If so, this rotation cannot be cancelled even in its first step.
   */
  readonly wasPastReturn: boolean
  /** The id of the key file's new key, or null until a leader has made it. */
  readonly keyId: string | null
  /** The thumbprint of the account key that is being replaced. */
  readonly thumbprint: string | null
  /** The members that were removed after they had got the new secrets. */
  readonly removed: readonly string[]
  /**
   * The kinds of secrets, such as `tokens`, that only the operator can replace, and that the
   * operator confirms to have replaced since a host was stolen. The cluster cannot find that out
   * itself, because it does not know when the host was stolen.
   */
  readonly confirmed: readonly Kind[]
}

export function isRunning(rotation: Rotation | null): rotation is Rotation {
  return rotation !== null && rotation.step !== 'ended' && !rotation.isCancelled
}

export function isBefore(step: Step, other: Step): boolean {
  return STEPS.indexOf(step) < STEPS.indexOf(other)
}

export function partOf(step: Step): Part | null {
  return PART_OF_STEP[step]
}

/** Tells whether the rotation has finished replacing a part. */
export function isReplaced({ step }: Rotation, part: Part): boolean {
  if (part === 'ca') return isBefore('ca-share', step)
  return part === 'key-file' ? isBefore('key-switch', step) : step === 'ended'
}

/**
 * Tells whether the rotation is past its point of no return. It cannot be cancelled while members
 * trust two CAs or have lost the old CA's key.
 */
export function isPastPointOfNoReturn(rotation: Rotation): boolean {
  const { step, wasPastReturn } = rotation
  return isRunning(rotation) && partOf(step) === 'ca' && (step !== 'ca-keys' || wasPastReturn)
}

type RotationScope = Pick<Rotation, 'asked' | 'parts' | 'revoke'>

/** Returns the first of the candidate steps that the rotation's parts need. */
function firstStep({ parts, revoke }: RotationScope, candidates: readonly Step[]): Step {
  const isNeeded = (step: Step) =>
    step === 'issue'
      ? revoke || parts.includes('account') || parts.includes('sites')
      : parts.some(part => part === PART_OF_STEP[step])
  return candidates.find(isNeeded) ?? 'ended'
}

/** Returns the rotation at its next needed step. */
export function atNextStep(rotation: Rotation): Rotation {
  const later = STEPS.slice(STEPS.indexOf(rotation.step) + 1)
  return { ...rotation, step: firstStep(rotation, later) }
}

/** Returns a new rotation at its first step. `previous` is the rotation that it replaces. */
export function newRotation(
  previous: Rotation | null,
  scope: RotationScope,
  start: RotationStart,
): Rotation {
  const { asked, parts, revoke } = scope
  const wasPastReturn = previous !== null && isPastPointOfNoReturn(previous)
  const blank = { isCancelled: false, wasPastReturn, keyId: null, thumbprint: null, removed: [] }
  const step = firstStep(scope, STEPS)
  return { ...start, asked, parts, revoke, step, ...blank, confirmed: [] }
}

/** Returns the rotation with these kinds of secrets marked as confirmed by the operator. */
export function withConfirmed(rotation: Rotation, kinds: readonly Kind[]): Rotation {
  const all = [...rotation.confirmed, ...kinds]
  return { ...rotation, confirmed: KINDS.filter(kind => all.includes(kind)) }
}

/**
 * Returns the rotation extended to revoke the replaced certificates. A cancelled rotation keeps
 * only the parts that it has already replaced.
 */
export function withRevocation(rotation: Rotation): Rotation {
  if (rotation.step !== 'ended' && !rotation.isCancelled) return { ...rotation, revoke: true }
  const parts = rotation.parts.filter(part => isReplaced(rotation, part))
  return { ...rotation, parts, revoke: true, isCancelled: false, step: 'issue' }
}

/**
 * Returns the rotation for a request. A running rotation continues if it covers the requested
 * parts. Otherwise a new one begins, with both the requested parts and the running rotation's
 * parts.
 * @param possible the parts that this cluster can replace
 */
export function rotationForRequest(
  current: Rotation | null,
  request: RotationRequest,
  { possible, ...start }: RotationStart & { readonly possible: readonly Part[] },
): Rotation {
  const { parts: named = PARTS, restart = false, confirm = [] } = request
  const running = isRunning(current) ? current : null
  const revoke = request.revoke === true || running?.revoke === true

  const isCovered = named.every(part => running?.asked.includes(part))
  if (running && isCovered && !restart && running.removed.length === 0) {
    return withConfirmed({ ...running, revoke }, confirm)
  }

  const asked = PARTS.filter(part => named.includes(part) || running?.asked.includes(part))
  const parts = asked.filter(part => possible.includes(part) || running?.parts.includes(part))
  return withConfirmed(newRotation(current, { asked, parts, revoke }, start), confirm)
}

/**
 * Adapts a rotation to a changed membership. Returns null if the members are unchanged.
 *
 * A removed member may know the new secrets, so the rotation begins again. Once the step `account`
 * is reached, however, a restart would repeat requests to the ACME CAs, and use up their rate
 * limits. At that point the member is only listed in `removed`, and the operator decides whether to
 * rotate again.
 */
export function adaptToMembers(rotation: Rotation, start: RotationStart): Rotation | null {
  const { members } = start
  const gone = rotation.members.filter(id => !members.includes(id))
  if (gone.length === 0 && members.length === rotation.members.length) return null
  if (gone.length > 0 && isBefore(rotation.step, 'account'))
    return newRotation(rotation, rotation, start)
  return { ...rotation, members, removed: [...new Set([...rotation.removed, ...gone])] }
}

/**
 * Returns a text that identifies the current step of this rotation. A member's report has it in
 * `at`, so that the leader can recognize a report on an earlier step.
 */
export function stepIdOf({ id, step, keyId }: Rotation): string {
  return `${id} ${step} ${keyId}`
}

/** A member's response. If it sent none, `report` is null and `failure` says why. */
export type MemberStepResponse = { readonly id: string } & (
  | { readonly report: MemberReport }
  | { readonly report: null; readonly failure: string }
)

/**
 * Evaluates the members' reports on the current step. Returns the members to wait for, with the
 * reasons. Returns `lost` if all members have reported and none has the new key. That happens if
 * the leader that created the key is lost.
 */
export function evaluateReports(
  rotation: Rotation,
  responses: readonly MemberStepResponse[],
): Item[] | 'lost' {
  const position = stepIdOf(rotation)
  // The steps from `ca-trust` to `key-share` depend on a new secret that the leader has created:
  // the CA's key, or the key file's. `hasSecret` says that a member holds it.
  const needsSecret = isBefore('ca-keys', rotation.step) && isBefore(rotation.step, 'key-switch')
  const lacksIt = ({ report }: MemberStepResponse) => report?.at === position && !report.hasSecret
  if (needsSecret && responses.every(lacksIt)) return 'lost'
  return responses.flatMap(response => {
    const why = problemOf(response, position)
    return why === null ? [] : [{ what: `member ${response.id}`, why }]
  })
}

function problemOf(response: MemberStepResponse, position: string): string | null {
  const { id, report } = response
  if (report !== null)
    return report.at === position ? report.problem : 'it is behind the other members'
  return `it does not answer (${response.failure}). Start it, or go on without it: raft-nginx remove ${id}`
}
