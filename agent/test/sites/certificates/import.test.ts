// tier: rest

import { execFileSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import {
  type ParsedImport,
  readImport,
  withStoredIntermediates,
} from '../../../src/sites/certificates/import/import.ts'

const folder = t.testdir()
const DAY_MS = 86_400_000
const CA = ['basicConstraints=critical,CA:TRUE', 'keyUsage=keyCertSign']
const SITE = ['basicConstraints=CA:FALSE', 'subjectAltName=DNS:shop.example']

const bytesOf = (name: string): Buffer => readFileSync(join(folder, name))
const textOf = (...names: string[]): string => names.map(name => bytesOf(`${name}.pem`)).join('')

function openssl(line: string, ...more: string[]): void {
  execFileSync('openssl', [...line.split(' '), ...more], { cwd: folder, stdio: 'pipe' })
}

function make(name: string, issuer: string, extensions: readonly string[], more = ''): void {
  const key = more.includes('key') ? '' : ' -newkey ec -pkeyopt ec_paramgen_curve:P-256'
  const signer = issuer === '' ? '' : ` -CA ${issuer}.pem -CAkey ${issuer}.key`
  const files = `-keyout ${name}.key -out ${name}.pem`
  const added = extensions.flatMap(each => ['-addext', each])
  openssl(`req -x509 -nodes -days 30 -subj /CN=${name} ${files}${key}${signer}${more}`, ...added)
}

/** @param files names in the folder, or contents */
function read(files: string | readonly Buffer[], passphrase?: string, days = 0): ParsedImport {
  const given =
    typeof files === 'string'
      ? files.split(' ').map(name => ({ name, bytes: bytesOf(name) }))
      : files.map(bytes => ({ name: 'file', bytes }))
  return readImport(given, Date.now() + days * DAY_MS, passphrase)
}

make('root', '', CA)
make('issuer', 'root', CA)
make('site', 'issuer', SITE)
make('namesake', 'root', CA, ' -subj /CN=issuer')
make('brief', 'root', CA, ' -subj /CN=issuer -key issuer.key -days 1')
const WHOLE = textOf('site', 'issuer')

t.test('files are read as CAs deliver them and as people save them', async t => {
  const exported = 'pkcs12 -export -in site.pem -inkey site.key -certfile issuer.pem'
  openssl('crl2pkcs7 -nocrl -certfile issuer.pem -certfile site.pem -out all.p7b')
  openssl('pkcs7 -in all.p7b -outform DER -out all.p7c')
  openssl(`${exported} -passout pass:geheimß -out aes.pfx`)
  openssl(`${exported} -passout pass:geheimß -legacy -out rc2.pfx`)
  openssl(`${exported} -passout pass: -out open.pfx`)
  openssl('ec -in site.key -outform DER -out key.der')
  openssl('ec -in site.key -aes128 -passout pass:geheimß -out old.key')
  openssl('pkcs8 -topk8 -in site.key -passout pass:geheimß -out locked.key')
  openssl('pkcs8 -topk8 -in site.key -passout pass:geheimß -outform DER -out locked.der')
  const key = bytesOf('site.key')
  const all = WHOLE + key
  const [site, issuer] = ['site', 'issuer'].map(name => new X509Certificate(textOf(name)).raw) as [
    Buffer,
    Buffer,
  ]
  const locked = [
    'aes.pfx',
    'rc2.pfx',
    'all.p7b old.key',
    'all.p7b locked.key',
    'all.p7b locked.der',
  ]
  const forms = [
    ...['site.key issuer.pem site.pem site.pem', 'all.p7b site.key', 'all.p7c key.der', ...locked],
    [Buffer.from(`\ufeff${all.replaceAll('\n', '\r\n')}`)],
    [Buffer.from(`\ufeff${all}`, 'utf16le')],
    [Buffer.from(`subject=Müller\n${all}`, 'latin1')],
    [Buffer.from(all.replaceAll('\n', ' '))],
    [Buffer.from(JSON.stringify({ all }))],
    [Buffer.from(`${bytesOf('all.p7b')}`.replaceAll('PKCS7', 'CERTIFICATE')), key],
    [Buffer.concat([site, issuer]), key],
    [Buffer.from(site.toString('base64')), issuer, key],
  ]
  for (const [at, files] of forms.entries()) {
    const { pair, warnings } = read(files, 'geheimß')
    t.strictSame([pair.chain, warnings], [WHOLE, []], `form ${at}`)
  }
  t.equal(read('open.pfx').pair.chain, WHOLE)
  for (const files of locked) {
    t.throws(() => read(files), /is locked by a passphrase/, files)
    t.throws(() => read(files, 'wrong'), /cannot be opened with this passphrase/, files)
  }
  make('pss', 'root', CA, ' -newkey rsa:2048')
  make('rsa', 'pss', SITE, ' -key pss.key -sigopt rsa_padding_mode:pss')
  openssl(
    'pkcs12 -export -in rsa.pem -inkey rsa.key -certfile pss.pem -passout pass:x -out rsa.pfx',
  )
  t.equal(read('rsa.pfx', 'x').pair.chain, textOf('rsa', 'pss'))
})

t.test('what is left out is named', async t => {
  openssl('req -new -key site.key -subj /CN=shop.example -out site.csr')
  const { pair, warnings } = read(
    'site.csr brief.pem namesake.pem root.pem issuer.pem site.pem site.key',
    '',
    2,
  )
  t.equal(pair.chain, textOf('site', 'issuer', 'root'))
  t.match(warnings, [
    'left out of site.csr: the certificate request',
    'left out of brief.pem: "issuer", which expired at',
    'left out of namesake.pem: "issuer", which is not part of the chain',
  ])
  make('earlier', 'issuer', SITE, ' -key site.key -days 2')
  t.equal(read('earlier.pem site.pem issuer.pem site.key').pair.chain, WHOLE, 'one key for both')
})

t.test('a certificate for a host that is marked as a CA only gives a warning', async t => {
  make('marked', 'issuer', ['basicConstraints=critical,CA:TRUE', 'subjectAltName=DNS:shop.example'])
  const { pair, strictWarnings } = read('marked.pem issuer.pem marked.key')
  t.strictSame(pair.names, ['shop.example'])
  t.match(strictWarnings, [/CA:TRUE/])
  t.strictSame(read('site.pem issuer.pem site.key').strictWarnings, [])
})

t.test('what clients would refuse is refused', async t => {
  make('client', 'issuer', [...SITE, 'extendedKeyUsage=clientAuth'])
  make('signing', 'issuer', [...SITE, 'keyUsage=nonRepudiation'])
  make('logged', 'issuer', [...SITE, '1.3.6.1.4.1.11129.2.4.3=critical,ASN1:NULL'])
  make('own.example', '', [])
  t.throws(() => read('client.pem client.key'), /not for servers: .* TLS clients/)
  t.throws(() => read('signing.pem signing.key'), /not for servers: its key usage/)
  t.throws(() => read('logged.pem logged.key'), /precertificate/)
  t.throws(() => read('site.pem issuer.pem issuer.key'), /certificate of a CA/)
  t.throws(() => read('root.pem root.key'), /certificate of a CA/)
  t.throws(() => read('site.pem site.key', '', -1), /the certificate is not valid before/)
  t.throws(() => read('site.pem site.key', '', 31), /the certificate expired/)
  t.throws(() => read('site.pem brief.pem site.key', '', 2), /intermediate .* expired/)
  t.throws(() => read('site.pem root.key'), /does not belong/)
  t.throws(() => read([Buffer.from(WHOLE.slice(0, -100))]), /file is incomplete/)
  t.throws(() => read([Buffer.from(WHOLE.slice(100))]), /file is incomplete/)
  t.throws(() => read([Buffer.from('hello')]), /PEM or DER/)
  t.throws(() => read([Buffer.alloc(0)]), /file is empty/)
  t.match(read('own.example.pem own.example.key').warnings, ['no subject alternative name'])
})

t.test('a chain does not lose its intermediate', async t => {
  make('moved', 'namesake', SITE)
  make('direct', 'root', SITE)
  make('deep', 'issuer', CA)
  make('below', 'deep', SITE)
  const over = (files: string, ...stored: string[]): ReturnType<typeof withStoredIntermediates> =>
    withStoredIntermediates(read(files), { stored, replaced: stored }, Date.now())
  t.match(over('site.pem site.key', WHOLE), { pair: { chain: WHOLE }, warnings: ['is taken from'] })
  t.throws(() => over('moved.pem moved.key', WHOLE), /issuer "issuer" is missing.* is kept/)
  t.throws(() => over('moved.pem issuer.pem root.pem moved.key', WHOLE), /is missing/)
  t.match(over('moved.pem moved.key').warnings, ['issuer "issuer" is missing'])
  t.strictSame(over('moved.pem namesake.pem moved.key', WHOLE).warnings, [])
  t.strictSame(over('direct.pem root.pem direct.key', WHOLE).warnings, [])
  const long = textOf('below', 'deep', 'issuer')
  t.equal(over('below.pem deep.pem below.key', long).pair.chain, long)
  t.match(over('moved.pem namesake.pem moved.key', long).warnings, ['fewer intermediates'])
})
