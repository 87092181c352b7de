/** What the page wants of the leader's guards. */
import {
  BACKENDS_UNRESOLVED,
  LOCAL_BACKENDS_DOWN,
  NEW_BACKENDS_DOWN,
  POOL_EXPIRES,
  SITE_BACKENDS_DOWN,
} from '../../src/sites/model/pools/reasons.ts'
import { type GuardRequest, severitiesOf } from '../../src/types/rules/guards.ts'

/** Asks for all findings, and for two that only `pool set` turns on. */
export const GUARDS: GuardRequest = {
  severities: severitiesOf([BACKENDS_UNRESOLVED, POOL_EXPIRES], 'confirm'),
}

/** The reader may still be typing an address, so a preview does not wait for backends that replace others. */
export const PREVIEW_GUARDS: GuardRequest = {
  severities: severitiesOf([...NEW_BACKENDS_DOWN, LOCAL_BACKENDS_DOWN, SITE_BACKENDS_DOWN], 'off'),
}
