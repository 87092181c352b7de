/**
 * Lists the secrets that a stolen host could know and that `raft-nginx rotate` cannot replace, such
 * as admin tokens and imported certificates. `rotate status` shows each item with advice. An item
 * disappears when the cluster sees that the secret was replaced, or when the operator says so with
 * `rotate confirm`.
 *
 * The parts are the groups of secrets that a rotation replaces, such as `ca` and `sites`; `asked`
 * lists those that the operator has requested. The kinds are the groups that `rotate confirm`
 * takes: `credentials` (the agents' own), `imports` (imported certificates), `roots` (of the
 * internal CA), `files` (of config sync) and `tokens`.
 */

import type { Acl } from '../../access/tokens/feature.ts'
import { bufferOf } from '../../lib/os/buffers.ts'
import { query } from '../../platform/records.ts'
import type { Config } from '../../platform/settings/config.ts'
import type { Agent } from '../../server/feature.ts'
import { ifSiteManagerAway } from '../../server/site-manager/away.ts'
import { type Item, type Kind, PARTS, type Part } from '../../types/rotation.ts'
import { nodeFilesOf, type Sites } from './member.ts'
import { isBefore, type Rotation } from './plan.ts'

/** What a rotation needs from other features. */
export interface Needs {
  readonly tokens: Acl
  /** The secrets of the certificates feature, or null if that feature is off. */
  readonly sites: Sites | null
}

const ROTATE_AGAIN_ADVICE = 'If a stolen host has it, do that first, and then rotate again'

/** Returns the parts (groups of secrets) that this cluster has and can replace. */
export function possibleParts(config: Config, { sites }: Needs): Part[] {
  return PARTS.filter(part => (part === 'ca' ? nodeFilesOf(config) : sites) !== null)
}

/**
 * Returns advice if the operator supplies the agents' credentials, so that the cluster cannot
 * replace them. Returns null if the cluster can replace them, or if the agents use no credentials.
 */
export function operatorCredentialsAdvice(config: Config): Item | null {
  // `peers` says how agents authenticate each other. `nodeFilesOf` is null unless they use
  // certificates and `peer_tls.ca_key` is set.
  if (config.peers === null || nodeFilesOf(config) !== null) return null
  if (config.peers.kind === 'secret') {
    const why = `stop all agents, and give each the same new peer_secret_file. ${ROTATE_AGAIN_ADVICE}`
    return { what: 'the shared secret', why }
  }
  const why = `without peer_tls.ca_key you must replace them yourself: see "Replace secrets" in the manual. ${ROTATE_AGAIN_ADVICE}`
  return { what: "the CA and the nodes' keys", why }
}

/** Returns everything that this rotation leaves for the operator to replace. */
export async function secretsLeftToOperator(
  agent: Pick<Agent, 'config' | 'node'>,
  { tokens, sites }: Needs,
  rotation: Rotation,
): Promise<Item[]> {
  // `index` is the log index at which the rotation began. `removed` lists the members that were
  // removed during it.
  const { asked, index, removed, step, confirmed } = rotation
  const hasSites = asked.includes('sites') && sites !== null
  const isPastSites = isBefore('sites', step)

  // Returns no items if the operator has confirmed this kind of secret. Otherwise it adds to each
  // item the command that confirms the kind.
  const unconfirmed = (kind: Kind, items: readonly Item[]) =>
    (confirmed.includes(kind) ? [] : items).map(({ what, why }) => ({
      what,
      why: `${why}. If it is newer than the theft: raft-nginx rotate confirm ${kind}`,
    }))

  // The step `sites` replaces the root of the internal CA, which signs certificates for sites.
  // Clients may still trust the former root, so the operator must give them the new one.
  const rootReplacedBy = isPastSites ? rotation.id : null
  const roots =
    hasSites && !confirmed.includes('roots')
      ? await sites.call('formerRootWarning', rootReplacedBy).catch(ifSiteManagerAway(() => []))
      : []
  // `unrenewedCertificates` lists the certificates that the cluster does not renew, so their keys
  // stay the same. Without the site manager, one item stands for these and the root.
  const imports = hasSites
    ? await sites.call('unrenewedCertificates', isPastSites).then(
        items => unconfirmed('imports', items),
        ifSiteManagerAway(why => [{ what: "what remains of the sites' secrets", why }]),
      )
    : []
  const credentials = asked.includes('ca') ? operatorCredentialsAdvice(agent.config) : null

  return [
    ...removed.map(id => ({
      what: `what ${id} knows`,
      why: 'it was removed after it had got the new secrets. Run "raft-nginx rotate" again',
    })),
    ...(credentials === null ? [] : unconfirmed('credentials', [credentials])),
    ...imports,
    ...roots.map(({ what, why }) => ({
      what,
      why: `${why}. Then: raft-nginx rotate confirm roots`,
    })),
    ...(hasSites ? unconfirmed('files', await configSyncKeyFiles(agent, index)) : []),
    ...(asked.length === PARTS.length ? unconfirmed('tokens', adminTokens(tokens, index)) : []),
  ]
}

/**
 * Lists the admin tokens that were created before the rotation. The store has only their hashes,
 * but a stolen host may have seen the secret of any token that was used on it.
 */
function adminTokens(acl: Acl, index: number): Item[] {
  return acl.tokens
    .filter(token => token.role === 'admin' && token.createIndex <= index && !acl.hasExpired(token))
    .map(({ accessor, name }) => ({
      what: `admin token ${name === '' ? accessor : JSON.stringify(name)}`,
      why: `a host may have seen it. Make a new one with "acl add --role admin", then: raft-nginx acl remove ${accessor}`,
    }))
}

/** Lists the files of config sync that hold a private key and are older than the rotation. */
async function configSyncKeyFiles(
  { config, node }: Pick<Agent, 'config' | 'node'>,
  index: number,
): Promise<Item[]> {
  // Config sync stores each file as a key below `prefix`.
  const { enabled, prefix } = config.structure
  if (!enabled) return []
  const bytes = Buffer.from(prefix)
  const { rows } = await query(node, { kind: 'rows', scope: { kind: 'prefix', bytes } })
  if (rows === null) {
    return [{ what: 'the files of config sync', why: 'they are too large to look for keys in' }]
  }
  return rows
    .filter(row => row.modifyIndex <= index && bufferOf(row.value).includes('PRIVATE KEY-----'))
    .map(({ key }) => ({
      what: `file ${JSON.stringify(bufferOf(key).toString('utf8', bytes.length))} of config sync`,
      why: 'it holds a private key. Push a new one, and have the old certificate revoked',
    }))
}
