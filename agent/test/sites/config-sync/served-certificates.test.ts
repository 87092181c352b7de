// tier: rest

/** Certificates in pushed `server` blocks that clients would refuse. */
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import t from 'tap'
import { temporaryFolder } from '../../../../njs/test/gateway/mock-cluster.ts'
import { parseDirectives } from '../../../src/nginx/config/syntax.ts'
import { findCertificateFaults } from '../../../src/sites/config-sync/cli/file-faults.ts'

const DAY_MS = 86_400_000
const folder = temporaryFolder(t)
for (const [file, name] of Object.entries({ shop: 'shop.example', all: '*.shop.example' })) {
  const key = `-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ${file}.key`
  const args = `req -x509 ${key} -days 2 -subj /CN=x -addext subjectAltName=DNS:${name} -out ${file}.pem`
  execFileSync('openssl', args.split(' '), { cwd: folder, stdio: 'ignore' })
}

function faultsOf(server: string, now = Date.now()) {
  const text = `http { ssl_certificate shop.pem; server { ${server} } }`
  return findCertificateFaults(parseDirectives(text, 'a.conf'), folder, now)
}

t.test('a name that the certificates lack is named', async t => {
  const cases: Record<string, string[]> = {
    'server_name Shop.example;': [],
    'server_name shop.example www.shop.example;': ['www.shop.example'],
    'server_name shop.example a.shop.example; ssl_certificate all.pem;': ['shop.example'],
    'server_name a.b.shop.example; ssl_certificate all.pem;': ['a.b.shop.example'],
    'server_name shop.example a.shop.example; ssl_certificate all.pem; ssl_certificate shop.pem;':
      [],
    'server_name _ localhost 10.0.0.1 *.other.example ~^a.b$ "";': [],
    'server_name other.example; ssl_certificate $ssl_server_name.pem;': [],
  }
  for (const [server, names] of Object.entries(cases)) {
    const found = faultsOf(`listen 443 ssl; ${server}`)
    t.strictSame(
      found.map(({ text }) => /does not cover (\S+),/.exec(text)?.[1]),
      names,
      server,
    )
    for (const { isAdvisory } of found) t.equal(isAdvisory, true, 'strict mode accepts it')
  }
  t.strictSame(faultsOf('listen 80; server_name other.example;'), [], 'a server without TLS')
})

t.test('an expired certificate is named, unless it is a placeholder', async t => {
  const later = Date.now() + 3 * DAY_MS
  const found = faultsOf('listen 443 ssl; server_name shop.example;', later)
  t.match(found.map(({ text }) => text).join('\n'), /^the certificate \S+shop.pem expired at \S+$/)
  t.equal(found[0]?.isAdvisory, undefined, 'strict mode refuses it')
  t.strictSame(found[0]?.paths, ['a.conf', join(folder, 'shop.pem')])
  t.strictSame(faultsOf('listen 443 ssl; server_name _;', later), [])
})
