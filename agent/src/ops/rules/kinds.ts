import type { RuleKind } from './kind.ts'
import { ALLOW, DENY } from './kinds/address-lists.ts'
import { MAINTENANCE } from './kinds/maintenance.ts'

/** Every kind of rule. If nginx's memory is too small for all rules, the last kinds lose theirs. */
export const KINDS: readonly RuleKind[] = [
  MAINTENANCE,
  // These kinds may have very many rules.
  ALLOW,
  DENY,
]
