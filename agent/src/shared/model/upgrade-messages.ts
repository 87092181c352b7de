/**
 * What users are told when a node runs a release from before a feature. Scripts and the manual search for these sentences. A new
 * feature needs no entry here: `needsUpgrade` in platform/feature-level.ts words its refusal.
 */
export const TOO_OLD_FOR = {
  clusterCommand: 'this agent runs a release before 1.2.0: upgrade every member first',
  edges:
    'edges need release 1.2.0 or later on every member, also on read replicas and on members that are off. Upgrade or remove the others first',
  gatewayCommand:
    'this agent runs a version before 1.2: upgrade it, or ask another with --endpoint',
  gatewayReport: 'it runs a version before 1.2: upgrade it',
  imports: 'an agent runs a version before 1.2, so the changes take effect in several steps',
  joinTokenRoles:
    'join tokens can have a role, or be listed and revoked, only when every member runs release 1.2.0 or later. Until then use a plain "join-token"',
  keyVersions:
    'versions of keys need release 1.2.0 on all members: finish the upgrade, or remove the older members, and try again a few seconds after all members are up',
  labels: '--label needs version 1.2 on all members. Nothing was changed',
  newerKinds: 'Newer kinds need version 1.2 on all members',
  openRequests: 'it runs a version before 1.2',
  poolServers: 'the leader runs a version before 1.2; upgrade it first',
  requestsCommand:
    'this agent or its leader runs a version before 1.3: upgrade it, or ask another with --endpoint',
  revisionReport: 'older than version 1.1',
  revisions:
    "revisions need an agent's own port as endpoint. That agent and the leader must run version 1.1 or later, with structure.enabled set to true",
  rotation:
    'secrets are replaced only when every member runs release 1.2.0 or later, and has been up since: see "raft-nginx status"',
  scheduledBackups: 'scheduled backups need release 1.2.0 on every member: upgrade them first',
  scopes:
    'scopes need version 1.2 on all members: finish the upgrade, or remove the older members, and try again a few seconds after all members are up',
  scopesCommand: 'tokens with scopes need release 1.2.0 on every member; nothing was changed',
  sites: 'sites need version 1.2 on all members, and the leader is older',
  stagedCommand: 'stages need version 1.2 on all members; nothing was changed',
  stages: 'stages need version 1.2 on all members',
  traffic: 'it runs a version before 1.2, which counts no traffic',
  trafficCommand: 'this agent runs a release before 1.2.0, which counts no traffic',
  webhook:
    'the leader runs a release before 1.3.0, which does not support webhooks: upgrade the leader',
  webhookCommand: 'this agent runs a release before 1.3.0, which has no webhook: upgrade it first',
} as const

/** Whether an older leader reports a field or a value of a later release with this mistake of a file. */
export function mayMeanNewerField(mistake: string): boolean {
  return /unknown field|not a valid value/.test(mistake)
}
