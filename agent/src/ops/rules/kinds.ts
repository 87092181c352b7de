import type { RuleKind } from './kind.ts'
import { ALLOW, DENY } from './kinds/address-lists.ts'
import { HEADER } from './kinds/header.ts'
import { HEALTH } from './kinds/health.ts'
import { LIMIT } from './kinds/limit.ts'
import { MAINTENANCE } from './kinds/maintenance.ts'
import { CANARY, POOL } from './kinds/pool.ts'
import { PURGE } from './kinds/purge.ts'
import { REDIRECT } from './kinds/redirect.ts'

/** Every kind of rule. If nginx's memory is too small for all rules, the last kinds lose theirs. */
export const KINDS: readonly RuleKind[] = [
  MAINTENANCE,
  POOL,
  CANARY,
  HEALTH,
  LIMIT,
  // These kinds may have very many rules.
  ALLOW,
  PURGE,
  DENY,
  HEADER,
  REDIRECT,
]
