import { GATEWAY, GROUP } from '../sites/changes/active/groups.ts'
import { LIMIT } from '../sites/limits/limit.ts'
import type { RuleKind } from '../sites/model/rules/kind.ts'
import { CANARY, HEALTH, POOL, REGISTERED } from '../sites/pools/kinds.ts'
import { ALLOW, DENY } from '../sites/rules/kinds/address-lists.ts'
import { HEADER } from '../sites/rules/kinds/header.ts'
import { MAINTENANCE } from '../sites/rules/kinds/maintenance.ts'
import { PURGE } from '../sites/rules/kinds/purge.ts'
import { REDIRECT } from '../sites/rules/kinds/redirect.ts'
import { PROXY } from '../sites/rules/proxies/kind.ts'
import { SITE } from '../sites/site/kind.ts'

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
