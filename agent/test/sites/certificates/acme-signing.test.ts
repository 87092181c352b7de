// tier: rest

/** Checks the signatures without the libraries that made them. */
import { execFileSync } from 'node:child_process'
import { createHmac, generateKeyPairSync, verify } from 'node:crypto'
import t from 'tap'
import { keyText } from '../../../src/lib/os/key-pairs.ts'
import {
  newPrivateKey,
  publicJwk,
  signedBinding,
  signedMessage,
  signingRequest,
} from '../../../src/sites/certificates/acme.ts'

const url = 'https://ca.test/1'
const decoded = (text = '') => JSON.parse(Buffer.from(text, 'base64url').toString())
const onCurve = (namedCurve: string) =>
  keyText(generateKeyPairSync('ec', { namedCurve }).privateKey)

t.test('a message is signed with any key that a certificate may have', async t => {
  for (const [key, alg, hash] of [
    [await newPrivateKey('rsa'), 'RS256', 'sha256'],
    [await newPrivateKey('ecdsa'), 'ES256', 'sha256'],
    [onCurve('P-384'), 'ES384', 'sha384'],
    [onCurve('P-521'), 'ES512', 'sha512'],
  ] as const) {
    const message = await signedMessage(key, { url, nonce: 'n', kid: null }, { a: 1 })
    t.strictSame(decoded(message.protected), { alg, url, nonce: 'n', jwk: publicJwk(key) })
    const signed = Buffer.from(`${message.protected}.${message.payload}`)
    const signature = Buffer.from(message.signature, 'base64url')
    t.ok(verify(hash, signed, { key, dsaEncoding: 'ieee-p1363' }, signature), alg)
  }
})

t.test('a read has an empty payload, and names the account', async t => {
  const message = await signedMessage(onCurve('P-256'), { url, nonce: 'n', kid: 'account' }, null)
  t.equal(message.payload, '')
  t.strictSame(decoded(message.protected), { alg: 'ES256', url, nonce: 'n', kid: 'account' })
})

t.test('the key of a binding may be in base64 or base64url', async t => {
  const secret = Buffer.alloc(16, 0xfb)
  for (const encoding of ['base64', 'base64url'] as const) {
    const hmacKey = secret.toString(encoding)
    const binding = await signedBinding(onCurve('P-256'), url, { kid: 'k', hmacKey })
    const mac = createHmac('sha256', secret).update(`${binding.protected}.${binding.payload}`)
    t.equal(binding.signature, mac.digest('base64url'))
  }
})

t.test('openssl accepts a signing request, also without a common name', async t => {
  const long = `${'a'.repeat(63)}.test`
  for (const [type, names, subject] of [
    ['ecdsa', [long, '*.b.test', '192.0.2.1'], /Subject: CN ?= ?\*\.b\.test\n/],
    ['rsa', [long], /Subject: *\n/],
  ] as const) {
    const input = Buffer.from(await signingRequest(names, await newPrivateKey(type)), 'base64url')
    const words = ['req', '-inform', 'der', '-verify', '-noout', '-text']
    const text = execFileSync('openssl', words, { input, encoding: 'utf8', stdio: 'pipe' })
    t.match(text, subject)
    t.match(text, type === 'rsa' ? `DNS:${long}\n` : 'DNS:*.b.test, IP Address:192.0.2.1')
  }
})
