import { chmodSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { asNodeId } from '../../../src/raft/types.ts'
import {
  nodeInCertificate,
  nodeUri,
  readCredentials,
} from '../../../src/store/peers/credentials.ts'
import { createCa, issue } from './tls-harness.ts'

const node0 = asNodeId('node0')
const owner = { clusterId: 'test', nodeId: node0 }

t.test('the node is read from the URI in a certificate, for its own cluster only', async t => {
  for (const cluster of ['raft-nginx', "a'b,c%/d", '!*()"', 'a/node0', 'ä'.normalize()]) {
    const names = `DNS:x, URI:${nodeUri(cluster, node0)}, IP Address:10.0.0.1`
    t.equal(nodeInCertificate(cluster, names), node0, cluster)
    t.equal(nodeInCertificate(`${cluster}2`, names), null)
    t.equal(nodeInCertificate('a', names), null)
  }
  const own = `URI:${nodeUri('a', node0)}`
  for (const [names, why] of [
    [undefined, 'no names'],
    ['', 'no names'],
    ['DNS:node0', 'a name of another type'],
    [`${own}, URI:${nodeUri('a', asNodeId('node1'))}`, 'two nodes'],
    [`${own}, URI:${nodeUri('b', node0)}`, 'two clusters'],
    [`${own}/x`, 'something after the node'],
    [`URI:"${nodeUri('a', node0)}"`, 'quoted by Node because of a special character'],
    [`DNS:"x, ${own}"`, 'inside another name'],
    ['URI:raft-nginx://a/', 'no node'],
    ['URI:raft-nginx://a/..', 'not a valid node id'],
  ] as const) {
    t.equal(nodeInCertificate('a', names), null, why)
  }
})

t.test('certificates are read, and errors name the file and the problem', async t => {
  const directory = t.testdir()
  const at = (name: string) => join(directory, name)
  const put = (name: string, content: string | Buffer, mode = 0o600) => {
    writeFileSync(at(name), content)
    chmodSync(at(name), mode)
    return at(name)
  }
  const ca = await createCa({ days: 10 })
  const old = await createCa({ days: 3 })
  const own = await issue(ca, node0, { days: 5 })
  const other = await issue(ca, asNodeId('node1'))
  const foreign = await issue(ca, node0, { cluster: 'other' })
  const files = {
    kind: 'certificates',
    ca: put('ca.pem', ca.certificate, 0o644),
    cert: put('cert.pem', own.certificate, 0o644),
    key: put('key.pem', own.key),
  } as const
  const bundle = put('bundle.pem', `# old\n${old.certificate}\n# new\n${ca.certificate}`)
  const read = readCredentials({ ...files, ca: bundle }, owner)
  if (read.kind !== 'certificates') throw new Error('certificates')
  t.equal(read.authorities.length, 2)
  const days = (read.expires.getTime() - Date.now()) / 86_400_000
  t.ok(days > 2.9 && days < 3.1, 'the earliest expiry of all certificates counts')
  const wrong: readonly [Partial<typeof files>, RegExp][] = [
    [{ ca: at('none') as never }, /there is no file .*none/],
    [{ ca: put('empty.pem', '') }, /empty\.pem contains no certificate/],
    [{ ca: files.key }, /key\.pem contains no certificate/],
    [
      { cert: put('cut.pem', own.certificate.replace(/M[^\n]+\n/, 'xx\n')) },
      /cut\.pem contains a damaged/,
    ],
    [{ key: files.cert }, /cert\.pem can be read by all users/],
    [{ key: put('no.key', own.certificate) }, /no\.key contains no private key/],
    [{ key: put('open.key', own.key, 0o644) }, /open\.key can be read by all users.*chmod 600/],
    [
      { key: put('other.key', other.key) },
      /other\.key is not the private key of the certificate in .*cert\.pem/,
    ],
    [
      { cert: put('other.pem', other.certificate), key: at('other.key') as never },
      /not for this node: it needs .*URI:raft-nginx:\/\/test\/node0, and has node1 of this cluster/,
    ],
    [
      { cert: put('foreign.pem', foreign.certificate), key: put('foreign.key', foreign.key) },
      /and has URI:raft-nginx:\/\/other\/node0/,
    ],
  ]
  for (const [change, words] of wrong) {
    t.throws(() => readCredentials({ ...files, ...change }, owner), { message: words }, `${words}`)
  }
  t.doesNotThrow(() => readCredentials({ ...files, key: put('group.key', own.key, 0o640) }, owner))
  const windows = (text: string) => Buffer.from(`\ufeff${text}`, 'utf16le')
  const saved = {
    cert: put('utf16.pem', windows(own.certificate)),
    key: put('utf16.key', windows(own.key)),
  }
  t.match(readCredentials({ ...files, ...saved }, owner), {
    cert: /^-----BEGIN/,
    key: /^-----BEGIN/,
  })
})

t.test('a secret must be long and private, and gives another key in another cluster', async t => {
  const file = join(t.testdir({ secret: `${'s'.repeat(40)}\n` }), 'secret')
  const read = (clusterId = 'test') => {
    const credentials = readCredentials({ kind: 'secret', file }, { ...owner, clusterId })
    return credentials.kind === 'secret' ? credentials.key.toString('hex') : ''
  }
  chmodSync(file, 0o604)
  t.throws(read, { message: /secret can be read by all users/ })
  chmodSync(file, 0o600)
  const first = read()
  t.match(first, /^[0-9a-f]{64}$/)
  t.not(read('other'), first)
  writeFileSync(file, `  ${'s'.repeat(40)}  `)
  t.equal(read(), first, 'surrounding space is ignored')
  writeFileSync(file, `${'s'.repeat(31)}\n`)
  t.throws(read, { message: /has 31 characters and needs at least 32/ })
})
