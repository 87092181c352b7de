import { createPublicKey } from 'node:crypto'
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import {
  createCaCertificate,
  issueNodeCertificate,
  signNodeCertificate,
} from '../../src/cluster/join/signing.ts'
import { credentialFiles } from '../../src/host/agent-files.ts'
import { type Config, loadConfig } from '../../src/platform/settings/config.ts'
import { asNodeId } from '../../src/raft/types.ts'

t.test('certificates are installed with the configuration, but not over a renewed one', async t => {
  const request = { cluster: 'c', node: asNodeId('a'), hosts: [], from: new Date(), days: 10 }
  const authority = await createCaCertificate({ ...request, days: 100 })
  const { certificate: cert, key } = await issueNodeCertificate(authority, request)
  const root = t.testdir({ ca: authority.certificate, cert, key, etc: { 'raft-nginx': {} } })
  const text = JSON.stringify({
    nodes: [{ id: 'a', address: '127.0.0.1:9185', raft_bind: '127.0.0.1:9186' }],
    peer_tls: { ca: 'ca', cert: 'cert', key: 'key', ca_key: 'optional' },
  })
  const configIn = (folder: string): Config => {
    const result = loadConfig({
      file: join(root, folder, 'agent.json'),
      text,
      env: {},
      overrides: {},
    })
    if (result.kind === 'faults') throw new Error(result.faults.join())
    return result.config
  }
  const copied = () =>
    credentialFiles(configIn('.'), configIn('etc/raft-nginx')).map(({ name }) => name)
  t.strictSame(copied(), ['ca', 'cert', 'key'])

  const publicKey = String(createPublicKey(key).export({ type: 'spki', format: 'pem' }))
  const renewed = await signNodeCertificate(authority, { ...request, days: 20 }, publicKey)
  writeFileSync(join(root, 'etc/raft-nginx/cert'), renewed)
  t.strictSame(copied(), ['ca', 'key'])

  writeFileSync(join(root, 'cert'), (await issueNodeCertificate(authority, request)).certificate)
  t.strictSame(copied(), ['ca', 'cert', 'key'], 'one for a new key replaces it')
  rmSync(join(root, 'key'))
  t.throws(copied, /key does not exist, but the configuration names it/)
})
