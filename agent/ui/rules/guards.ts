/** What the page wants of the leader's guards, and what it does with their findings. */
import {
  LOCAL_BACKENDS_DOWN,
  NEW_BACKENDS_DOWN,
  SITE_BACKENDS_DOWN,
} from '../../src/fleet/model/pools/reasons.ts'
import {
  GUARD_REFUSED,
  type GuardRequest,
  severitiesOf,
} from '../../src/shared/model/rules/guards.ts'
import { Overridable } from '../forms/faults.ts'
import { codeOf, messageOf } from '../lib/api.ts'

const GUARDS: GuardRequest = {
  severities: severitiesOf([...NEW_BACKENDS_DOWN, LOCAL_BACKENDS_DOWN], 'refuse'),
  confirm: true,
}

/** The reader may still be typing an address, so a preview does not wait for backends that replace others. */
export const PREVIEW_GUARDS: GuardRequest = {
  severities: severitiesOf([...NEW_BACKENDS_DOWN, LOCAL_BACKENDS_DOWN, SITE_BACKENDS_DOWN], 'off'),
}

interface Guarding {
  /** The operator has seen the refusal, and wants the change anyway. */
  readonly isForced: boolean
  /** The operator must then be told if the leader cannot check it. */
  readonly changesBackends: boolean
}

/** @param send makes the request, with these further fields @throws Overridable */
export async function withGuards<Result>(
  { isForced, changesBackends }: Guarding,
  send: (fields: { guards?: GuardRequest }) => Promise<Result>,
): Promise<Result> {
  if (isForced) return send({})
  try {
    return await send({ guards: GUARDS })
  } catch (error) {
    if (codeOf(error) === GUARD_REFUSED) throw new Overridable(messageOf(error), { cause: error })
    // An agent before 1.3 rejects the field.
    if (codeOf(error) !== 'BAD_BODY') throw error
    if (!changesBackends) return send({})
    throw new Overridable(
      'the leader runs a version before 1.3, and cannot tell whether the new backends answer. Commands still check that',
    )
  }
}
