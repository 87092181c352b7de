// tier: rest

import { chmodSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { siteCertificate } from '../../../../scripts/lib/site-certificate.ts'
import { addToKeyFile, keyFromFile, ownKey, StoreKey } from '../../../src/platform/key-file.ts'
import { encryptKeyPair, readKeyPair } from '../../../src/sites/certificates/pem.ts'
import { backOffMs, renewalTime, timeInWindow } from '../../../src/sites/certificates/schedule.ts'

const { certificate, key, ca } = await siteCertificate(['Shop.example', '*.shop.example'])
const other = await siteCertificate(['other.example'])
const DAY_MS = 86_400_000

t.test('mistakes are named', async t => {
  t.throws(() => readKeyPair(certificate + other.key), /does not belong/)
  t.throws(() => readKeyPair(certificate), /no private key/)
  t.throws(() => readKeyPair(key), /no certificate/)
  t.throws(() => readKeyPair(key + certificate + ca.slice(0, 200)), /incomplete/)
})

t.test('a key file loses no key, and only its keys decrypt', async t => {
  const file = join(t.testdir(), 'certificates.key')
  const added = new StoreKey()
  const [first, second] = await Promise.all([ownKey(file), ownKey(file), addToKeyFile(file, added)])
  t.equal(keyFromFile(file, first.id).decrypt(second.encrypt(key)), key)
  t.equal(keyFromFile(file, added.id).decrypt(first.encrypt(key)), key)
  t.throws(() => keyFromFile(file, added.id).decrypt(new StoreKey().encrypt(key)), /authenticate/)
  chmodSync(file, 0o640)
  t.throws(() => keyFromFile(file, first.id), /chmod 600/)
})

t.test('times of renewals and retries', async t => {
  const pair = encryptKeyPair(readKeyPair(certificate + key), new StoreKey(), 'issued')
  const issued = { ...pair, notBefore: 0, storedAt: 0, notAfter: 6 * DAY_MS }
  t.equal(renewalTime(issued), 4 * DAY_MS)
  t.equal(renewalTime({ ...issued, notBefore: -100 * DAY_MS }), 2 * DAY_MS, 'backdated')
  t.ok(timeInWindow(issued, 7 * DAY_MS, 8 * DAY_MS) < issued.notAfter)
  const untilSixth = [1, 2, 3, 4, 5].reduce((sum, count) => sum + backOffMs(count), 0)
  t.ok(untilSixth > 3_600_000, 'at most five attempts an hour')
})
