import { GATEWAY, GROUP } from '../changes/active/group-kinds.ts'
import { LIMIT } from '../features/limits/limit.ts'
import { CANARY, HEALTH, POOL, REGISTERED } from '../features/pools/kinds.ts'
import { PROXY } from '../features/proxies/kind.ts'
import { ALLOW, DENY } from '../features/rules/kinds/address-lists.ts'
import { HEADER } from '../features/rules/kinds/header.ts'
import { MAINTENANCE } from '../features/rules/kinds/maintenance.ts'
import { PURGE } from '../features/rules/kinds/purge.ts'
import { REDIRECT } from '../features/rules/kinds/redirect.ts'
import { SITE } from '../features/sites/kind.ts'
import type { RuleKind } from '../model/rules/kind.ts'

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
