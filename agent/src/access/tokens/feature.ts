/**
 * Starts the feature of access tokens: its routes, and the `Acl` in which `http/permissions.ts`
 * looks up each request's token. `acl.ts` has the overview.
 */

import type { RecordReader } from '../../platform/records.ts'
import type { Agent, Feature } from '../../server/feature.ts'
import { Acl, aclSource, NO_ACL } from './acl.ts'
import { CALLER_ROUTE } from './caller-route.ts'
import { TOKEN_ROUTES } from './routes.ts'

export { Acl, type AclSource, TOKENS as TOKEN_RECORDS } from './acl.ts'
export { storedToken } from './token.ts'

export const TOKENS = {
  routes: [CALLER_ROUTE, ...TOKEN_ROUTES],
  start({ engine, node, config, clock, siteManager }): Acl {
    const isOpen = config.anonymousAccess === true
    // Only the key-value engine (`keys`) can store tokens.
    if (engine.kind !== 'keys') return new Acl({ ...NO_ACL, isOpen })
    // The feed tells `Acl` when the stored tokens may have changed.
    const feed = engine.changes
    const stateMachine = createDirectReader(engine.stateMachine, node)
    const directory = config.inMemory ? null : config.raftDir
    return new Acl(
      aclSource({ stateMachine, feed, wallMs: () => clock.clusterMs(), directory, isOpen }),
      siteManager,
    )
  },
} satisfies Feature<Acl>

/**
 * Returns a reader that queries the engine directly, because a request's token must be
 * checked synchronously.
 *
 * A direct query bypasses the node, so the node would not notice a damaged engine, and every
 * request would fail for ever. A failed query is therefore repeated through the node. The node then
 * stops, and is repaired at its next start.
 */
function createDirectReader(
  machine: RecordReader,
  node: Pick<Agent['node'], 'query'>,
): RecordReader {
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
