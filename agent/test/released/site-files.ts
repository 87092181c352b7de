/**
 * Files that `site show --nginx` has printed. Operators paste them into their own configuration, so the snippets, variables
 * and scripts that they name are interface. pin.ts stores them in `VERSION/site-files`, and rolling-upgrade.process.ts runs them.
 */

import { useBuild } from '../../../scripts/lib/builds.ts'
import { agentUrl } from '../../../scripts/lib/layout.ts'
import { until } from '../../../scripts/lib/until.ts'
import type { Site } from '../../src/sites/model/sites/site.ts'
import { CALM, type Owner, startCluster } from '../whole-cluster/harness.ts'
import type { Program } from './program.ts'

export const SITE_FILES = 'site-files'

/** Values in the printed files that a test replaces by its own. */
export const PRINTED = {
  address: '192.0.2.1',
  http: 18_080,
  https: 18_443,
  service: '192.0.2.2:18000',
  directory: '/var/www/printed',
} as const

/** Of the password `pw`. */
const PASSWORD_HASH = '$apr1$YzGHBS4I$YTW2yNym8O5RBdOBfYJNb0'

/** Together they have each kind of line that a printed file can have. */
export const PRINTED_SITES: Readonly<Record<string, Site>> = {
  'taken.example': {
    pool: 'app',
    headers: { 'X-Price': '$5' },
    paths: [
      { path: '/api', pool: 'app', strip: true },
      { path: '/host', requestHeaders: { Host: 'inner.example' } },
      { path: '/old', redirect: 'https://new.example/', keepPath: true },
      { path: '/files', directory: PRINTED.directory, fallback: '/index.html' },
      { path: '/rpc', pool: 'grpc', protocol: 'grpc' },
      { path: '/tls', pool: 'secure', protocol: 'https', serverTls: { verify: false } },
    ],
  },
  'cached.example': { tls: 'off', pool: 'app', cache: '10m' },
  'staff.example': {
    tls: 'off',
    pool: 'app',
    access: { deny: ['127.0.0.8'], users: { ann: PASSWORD_HASH } },
    paths: [{ path: '/away', redirect: '/there' }],
  },
  'sso.example': {
    tls: 'off',
    pool: 'app',
    access: {
      service: {
        url: `http://${PRINTED.service}/check`,
        headers: ['Remote-User'],
        signIn: 'https://login.example/start',
      },
    },
  },
  'limited.example': {
    tls: 'off',
    pool: 'app',
    limits: [{ rate: '1/h', path: '/login' }],
    maintenance: { on: true, page: '<p>Back soon', except: ['/login', '/health'] },
  },
}

/** @returns the file of each site, by the name of the site */
export async function printSiteFiles(owner: Owner, program: Program): Promise<Map<string, string>> {
  const { address, http, https } = PRINTED
  const cluster = await startCluster(owner, { nodes: 1, nginx: false }, node => {
    useBuild(node, program.root)
    return { ...CALM, sites: { address, http, https } }
  })
  const endpoint = agentUrl(await cluster.leader())
  const servers = [{ address: '127.0.0.1:1' }]
  const changes = [
    ...['app', 'grpc', 'secure'].map(id => ({ kind: 'pool', id, rule: { servers } })),
    ...Object.entries(PRINTED_SITES).map(([id, rule]) => ({ kind: 'site', id, rule })),
  ]
  const request = { method: 'POST', body: JSON.stringify({ changes }) }
  await until('the sites are stored', async () => (await fetch(`${endpoint}/v1/rules`, request)).ok)
  const files = new Map<string, string>()
  for (const name of Object.keys(PRINTED_SITES)) {
    const shown = await program.run(['--endpoint', endpoint, 'site', 'show', name, '--nginx'])
    if (shown.code !== 0) throw new Error(`site show ${name}: ${shown.stderr}`)
    files.set(name, shown.stdout)
  }
  return files
}
