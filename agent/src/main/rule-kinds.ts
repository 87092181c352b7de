import { GATEWAY, GROUP } from '../fleet/changes/active/group-kinds.ts'
import { LIMIT } from '../fleet/features/limits/limit.ts'
import { CANARY, HEALTH, POOL, REGISTERED } from '../fleet/features/pools/kinds.ts'
import { PROXY } from '../fleet/features/proxies/kind.ts'
import { ALLOW, DENY } from '../fleet/features/rules/kinds/address-lists.ts'
import { HEADER } from '../fleet/features/rules/kinds/header.ts'
import { MAINTENANCE } from '../fleet/features/rules/kinds/maintenance.ts'
import { PURGE } from '../fleet/features/rules/kinds/purge.ts'
import { REDIRECT } from '../fleet/features/rules/kinds/redirect.ts'
import { SITE } from '../fleet/features/sites/kind.ts'
import type { RuleKind } from '../fleet/model/rules/kind.ts'

/** Every kind of rule. If nginx's memory is too small for all rules, the last kinds lose theirs. */
export const RULE_KINDS: readonly RuleKind[] = [
  GATEWAY,
  GROUP,
  MAINTENANCE,
  PROXY,
  SITE,
  POOL,
  CANARY,
  HEALTH,
  REGISTERED,
  LIMIT,
  // These kinds may have very many rules.
  ALLOW,
  PURGE,
  DENY,
  HEADER,
  REDIRECT,
]
