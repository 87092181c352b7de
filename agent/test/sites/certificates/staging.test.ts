// tier: rest

/** What a staging CA may replace, and when an order is given up. No request is sent. */
import t from 'tap'
import { siteCertificate } from '../../../../scripts/lib/site-certificate.ts'
import { AcmeProblem } from '../../../src/sites/certificates/acme-problem.ts'
import type { Certificates } from '../../../src/sites/certificates/certificates.ts'
import { orderToKeepAfterError } from '../../../src/sites/certificates/orderer.ts'
import { issue } from '../../../src/sites/certificates/requests.ts'
import { emptyCertificate } from '../../../src/sites/certificates/schedule.ts'
import {
  defaultDirectory,
  LETS_ENCRYPT,
  stagingConflict,
  trialDirectory,
} from '../../../src/sites/certificates/staging.ts'
import type {
  IssuedCertificate,
  State,
  WantedCertificate,
} from '../../../src/sites/certificates/store.ts'

const STAGING = 'https://acme-staging-v02.api.letsencrypt.org/directory'
const PRIVATE = 'https://ca.staging.example/acme'

function wanted(directory: string, ...names: string[]): WantedCertificate {
  return { names, settings: { directory, dns: false, keyType: 'ecdsa', profile: null }, list: null }
}

function stateWith(
  given: Partial<IssuedCertificate>,
  request: WantedCertificate | null = null,
): State {
  const names = ['shop.test', '*.shop.test']
  const issued = { names, issuer: 'CA', notAfter: 2 * Date.now(), origin: 'issued', ...given }
  const certificate = { ...emptyCertificate('shop.test'), issued, wanted: request }
  return { certificates: new Map([['shop.test', certificate]]) } as unknown as State
}

t.test('a staging certificate displaces no live one', async t => {
  const { certificate, ca } = await siteCertificate(['shop.test'])
  const live = stateWith({ directory: LETS_ENCRYPT })
  const again = wanted(STAGING, 'shop.test')
  const refusal = /live one of shop.test.*--trial/
  t.match(stagingConflict(live, again), refusal)
  t.match(stagingConflict(live, wanted(STAGING, 'new.test', 'www.shop.test')), refusal)
  t.match(stagingConflict(live, wanted(PRIVATE, 'shop.test'), "(STAGING) Let's Encrypt"), refusal)
  t.match(stagingConflict(stateWith({ origin: 'imported', chain: certificate }), again), refusal)
  t.match(stagingConflict(stateWith({ issuer: "Let's Encrypt E5" }, again), again), refusal)
  const allowed = [
    stagingConflict(live, wanted(STAGING, 'new.test')),
    stagingConflict(live, wanted(PRIVATE, 'shop.test')),
    stagingConflict(stateWith({ directory: STAGING }), again),
    stagingConflict(stateWith({}, again), again),
    stagingConflict(stateWith({ notAfter: 1 }), again),
    stagingConflict(stateWith({ origin: 'imported', chain: ca }), again),
  ]
  t.strictSame(allowed, Array(6).fill(null))
})

t.test('such a request is refused at once, also for the names in a key', async t => {
  const state = { ...stateWith({ directory: LETS_ENCRYPT }), lists: new Map() }
  const row = async () => ({ value: Buffer.from('new.test\nwww.shop.test') })
  // Without a key file, so that it could not ask a CA.
  const certificates = {
    store: { read: async () => state, row },
    trust: { isOpen: () => false },
  } as unknown as Certificates
  for (const request of [{ names: ['shop.test'] }, { list: 'names' }]) {
    const stored = issue(certificates, async () => true, { ...request, directory: STAGING })
    await t.rejects(stored, /live one of shop.test/)
  }
})

t.test('a staging CA is the default only where there is no other', async t => {
  const after = (...used: string[]) => {
    const blank = { email: null, ca: null, pausedUntil: 0 }
    const all = used.map(
      (directory, usedAt) => [directory, { ...blank, directory, usedAt }] as const,
    )
    return defaultDirectory({ authorities: new Map(all) })
  }
  t.equal(after(), LETS_ENCRYPT)
  t.equal(after(STAGING), STAGING)
  t.equal(after(LETS_ENCRYPT, STAGING), LETS_ENCRYPT)
  t.equal(after(LETS_ENCRYPT, PRIVATE, STAGING), PRIVATE)
  t.strictSame([LETS_ENCRYPT, PRIVATE].map(trialDirectory), [STAGING, PRIVATE])
})

t.test('an order is kept until it has been missing for long, or has expired', async t => {
  const answer = (status: number) => new AcmeProblem({ status, headers: {}, data: {} })
  const order = { encryptedKey: '', url: 'https://ca.test/1', challenges: [], expires: 1e9 }
  const missing = { ...order, refusedSince: 0 }
  t.strictSame(orderToKeepAfterError(order, answer(404), 0), missing)
  t.strictSame(orderToKeepAfterError(missing, answer(404), 899_000), missing)
  t.equal(orderToKeepAfterError(missing, answer(404), 900_000), null)
  t.strictSame(orderToKeepAfterError(missing, answer(500), 900_000), order)
  t.equal(orderToKeepAfterError(order, new Error('still processing'), 2e9), null)
})
