/**
 * Inspects the state machine of a replayed backup, for the report that a restore or `backups
 * verify` prints. It counts the keys, sites and certificates, and lists what they depend on outside
 * the backup, such as the directories that sites serve.
 */

import { existsSync } from 'node:fs'
import { listLine } from '../../backup/recovery/report-text.ts'
import { DEPLOYMENTS } from '../../machines/agent/records.ts'
import { query, type RecordReader } from '../../platform/records.ts'
import { edgesInBackup } from '../../server/edges/roster/roster.ts'
import { storedCertificates } from '../../sites/certificates/store.ts'
import { recordsOfKind } from '../../sites/changes/store/storage.ts'
import type { Site } from '../../sites/model/sites/site.ts'
import type { Contents } from '../../types/backup-contents.ts'
import { GATEWAY_KIND, type Labels, labelText } from '../../types/rules/groups.ts'

const PAGE_KEYS = 10_000
/** Matches a backend that only the gateway's own host can reach. */
const LOCAL_BACKEND = /^(?:unix:|127\.|localhost:|\[::1\])/

export async function inspectContents(machine: RecordReader): Promise<Contents> {
  const sites = await readRulesOfKind<Site>(machine, 'site')
  const pools = await readRulesOfKind<{ servers: { address: string }[] }>(machine, 'pool')
  const certificates = await storedCertificates(machine)
  const directories = sites.flatMap(([name, site]) => servedDirectories(name, site))
  const backends = pools.flatMap(([, pool]) => pool.servers.map(({ address }) => address))
  // A gateway's labels are stored as a rule too, with the node's name as its id.
  const gateways = await readRulesOfKind<{ labels: Labels }>(machine, GATEWAY_KIND)
  // A session is a client's lease for locking keys. `id: null` selects all sessions.
  const { sessions } = await query(machine, { kind: 'sessions', id: null })
  const deployments = await DEPLOYMENTS.all(machine)
  const machines = deployments.map(each => ({ name: each.id, version: each.json().version }))

  return {
    counts: {
      keys: await countKeys(machine),
      sites: sites.length,
      certificates: certificates.count,
    },
    machines,
    keyId: certificates.keyId,
    hasNginxKeys: (await countKeys(machine, 'nginx/')) > 0,
    missing: [
      ...listLine('the directories that sites serve', directories),
      ...listLine(
        'the backends that ran on the gateways themselves',
        backends.filter(address => LOCAL_BACKEND.test(address)),
      ),
      // `byDns` lists the certificates that are renewed with a DNS challenge.
      ...listLine('the DNS hook and its credentials, for the renewal of', certificates.byDns),
    ],
    notes: [
      ...listLine(
        'these state machines run only on hosts that agree, with --allow-machines of "init", "join" or "host refresh"',
        machines.map(({ name }) => name),
      ),
      ...listLine(
        'these state machines have secrets, and start only with the key in certificates.key',
        deployments.filter(each => each.json().secrets).map(({ id }) => id),
      ),
      ...listLine(
        'these edges do not follow the restored cluster. On each, run "host remove --purge" and "join" with a new token',
        await edgesInBackup(machine),
      ),
      ...listLine(
        'a node serves the sites of a group only if it joins with --label, or under the name of an old node',
        gateways.map(([node, { labels }]) => `${node} (${labelText(labels)})`),
      ),
      ...listLine(
        'these sessions have no TTL, and keep their locks until they are destroyed',
        sessions.filter(({ ttlMs }) => ttlMs === 0).map(({ id }) => id),
      ),
    ],
  }
}

/** Describes each directory that a site or one of its paths serves. */
function servedDirectories(name: string, site: Site): string[] {
  return [site, ...(site.paths ?? [])]
    .map(({ directory }) => directory)
    .filter(directory => directory !== undefined)
    .map(
      directory => `${directory} of ${name}${existsSync(directory) ? '' : ' (not on this host)'}`,
    )
}

/** Reads all stored rules of one kind, as pairs of id and rule. */
async function readRulesOfKind<Rule>(
  machine: RecordReader,
  kind: string,
): Promise<[string, Rule][]> {
  const rules: [string, Rule][] = []
  for await (const page of recordsOfKind<Rule>(kind).pages(machine))
    for (const record of page) rules.push([record.id, record.json()])
  return rules
}

/**
 * Counts the keys that clients have written. The agent's own hidden keys begin with a NUL byte and
 * sort first, so the listing starts after them.
 */
async function countKeys(machine: RecordReader, prefix = ''): Promise<number> {
  const all = { kind: 'keys', prefix: Buffer.from(prefix), separator: Buffer.alloc(0) } as const
  let count = 0
  for (let after: Uint8Array | undefined = Buffer.from([0, 255]); after !== undefined;) {
    const page: { after: Uint8Array; limit: number } = { after, limit: PAGE_KEYS }
    const { keys } = await query(machine, { ...all, page })
    count += keys?.length ?? 0
    after = keys?.at(-1)
  }
  return count
}
