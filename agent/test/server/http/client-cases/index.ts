/**
 * What clients may rely on, whichever node they use and whichever node leads. The cases run against one simulated node
 * (`client-cases.test.ts`) and through every gateway of real clusters (`whole-cluster/client-routes.process.ts`). So they must not
 * depend on absolute indexes, or on keys outside their own prefix.
 */

import type { ClientCase } from './api.ts'
import { HOSTILE_CASES } from './hostile.ts'
import { KV_CASES } from './kv.ts'
import { OTHER_CASES } from './others.ts'

export const CLIENT_CASES: readonly ClientCase[] = [...KV_CASES, ...OTHER_CASES, ...HOSTILE_CASES]
