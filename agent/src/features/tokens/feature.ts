/** Tokens: `acl.ts` has the overview, and `http/permissions.ts` checks each request against them. */

import type { RuleKind } from '../../model/rules/kind.ts'
import type { RecordReader } from '../../platform/records.ts'
import type { Agent, Feature } from '../feature.ts'
import { Acl, aclSource, NO_ACL } from './acl.ts'
import { CALLER_ROUTE } from './caller-route.ts'
import { TOKEN_ROUTES } from './routes.ts'

export { Acl, type AclSource } from './acl.ts'

export const TOKENS = {
  routes: [CALLER_ROUTE, ...TOKEN_ROUTES],
  start({ machine, node, config, clock }, kinds: readonly RuleKind[] = []): Acl {
    if (machine.kind !== 'keys') return new Acl(NO_ACL)
    const feed = machine.changes
    const stateMachine = reportingDamage(machine.machine, node)
    const directory = config.inMemory ? null : config.raftDir
    return new Acl(
      aclSource({ stateMachine, feed, wallMs: () => clock.wallMs(), directory }),
      kinds,
    )
  },
} satisfies Feature<Acl, readonly RuleKind[]>

/**
 * Reads directly from the state machine, because requests cannot wait for their tokens. A read that
 * fails is repeated through the node, which stops on damage and is repaired at its next start. It
 * would otherwise refuse every request for good.
 */
function reportingDamage(machine: RecordReader, node: Pick<Agent['node'], 'query'>): RecordReader {
  return {
    query(query) {
      try {
        return machine.query(query)
      } catch (error) {
        node.query(query).catch(() => {})
        throw error
      }
    },
  }
}
