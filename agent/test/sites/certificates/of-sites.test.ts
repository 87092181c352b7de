// tier: rest

/** Which certificates follow from the stored sites, and the cluster's own CA. No process and no ACME CA. */
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { connect, createServer } from 'node:tls'
import t from 'tap'
import { OrderFailed } from '../../../src/sites/certificates/order-context.ts'
import { emptyCertificate, withOrderRestarted } from '../../../src/sites/certificates/schedule.ts'
import { namesToLeaveOut } from '../../../src/sites/certificates/sites/fallback.ts'
import { CertificateIndex } from '../../../src/sites/certificates/sites/needs.ts'
import {
  ensureRoot,
  issueDueCertificates,
  replaceRoot,
} from '../../../src/sites/certificates/sites/own-ca.ts'
import { planSiteCertificates } from '../../../src/sites/certificates/sites/plan.ts'
import {
  describeSiteCertificate,
  siteTlsError,
} from '../../../src/sites/certificates/sites/state.ts'
import { LETS_ENCRYPT } from '../../../src/sites/certificates/staging.ts'
import {
  CERTIFICATES_MAX,
  type Certificate,
  type IssuedCertificate,
  put,
  rootOf,
} from '../../../src/sites/certificates/store.ts'
import type { SiteTls } from '../../../src/sites/model/sites/certificate.ts'
import { LockHolder } from './lock-holder.ts'

const DAY_MS = 86_400_000
const PRIVATE = 'https://ca.test/dir'
const ACME: SiteTls = { acme: { directory: PRIVATE } }
const ADMIN = { isLimited: false, hasDnsHook: false }

type Sites = Record<string, SiteTls>

function issuedFor(
  names: readonly string[],
  more: Partial<IssuedCertificate> = {},
): IssuedCertificate {
  const notBefore = Date.now() - DAY_MS
  const notAfter = Date.now() + 89 * DAY_MS
  const texts = { chain: '', encryptedKey: '', fingerprint: names.join(), issuer: 'CA', serial: '' }
  return { names, ...texts, notBefore, notAfter, storedAt: notBefore, origin: 'issued', ...more }
}

class Leader extends LockHolder {
  /** Until nothing is left to write. */
  async follow(sites: Sites, { now = Date.now(), isAnswered = true } = {}): Promise<void> {
    for (let round = 0; round < 5; round++) {
      const stock = new CertificateIndex(this.state, now)
      const plan = planSiteCertificates(stock, new Map(Object.entries(sites)), () => isAnswered)
      if (plan.certificates.size === 0) return
      await this.change(() => [
        ...[...plan.authorities].map(([id, ca]) => put('authorities', id, ca)),
        ...[...plan.certificates].map(([name, record]) => put('certificates', name, record)),
      ])
      await issueDueCertificates(this.orderer)
    }
    throw new Error('the plans do not end')
  }

  get(name: string): Certificate | undefined {
    return this.state.certificates.get(name)
  }

  set(name: string, changes: Partial<Certificate>): Promise<void> {
    const record = { ...(this.get(name) ?? emptyCertificate(name)), ...changes }
    return this.change(() => [put('certificates', name, record)])
  }

  /** As if the ACME CA had answered. */
  complete(name: string): Promise<void> {
    const issued = issuedFor(this.get(name)?.wanted?.names ?? [], { directory: PRIVATE })
    return this.set(name, { issued, orderAt: Date.now() + 59 * DAY_MS })
  }

  import(names: string[], more: Partial<IssuedCertificate> = {}): Promise<void> {
    return this.set(names[0] ?? '', { issued: issuedFor(names, { origin: 'imported', ...more }) })
  }

  stateOf(id: string, site: SiteTls) {
    return describeSiteCertificate(new CertificateIndex(this.state, Date.now()), id, site, null)
  }

  fault(id: string, site: SiteTls, asker = ADMIN): string | null {
    const fault = siteTlsError(new CertificateIndex(this.state, Date.now()), id, site, asker)
    return fault && `${fault.field}: ${fault.message}`
  }

  /** The error of a client that trusts this root; null if it has none. */
  async visit(name: string, ca: string, host = name): Promise<string | null> {
    const { chain: cert, encryptedKey } = this.get(name)?.issued ?? issuedFor([])
    const server = createServer({ cert, key: this.key.decrypt(encryptedKey) }, each => each.end())
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const { port } = server.address() as AddressInfo
    const client = connect({ host: '127.0.0.1', port, ca, ...(host && { servername: host }) })
    const error = await once(client, 'secureConnect').then(() => null, String)
    client.destroy()
    server.close()
    return error
  }
}

t.test("internal names get the cluster's CA, which clients accept across its changes", async t => {
  const leader = new Leader()
  const sites = { 'wiki.internal': { aliases: ['*.wiki.internal', '127.0.0.1'] } }
  await leader.follow(sites, { isAnswered: false })
  const first = rootOf(leader.state)
  if (first === null) throw new Error('there is no root')
  t.notMatch(JSON.stringify([...leader.state.roots]), 'PRIVATE KEY')
  t.match(leader.stateOf('wiki.internal', sites['wiki.internal']), {
    state: 'valid',
    source: 'internal',
    daysLeft: 89,
  })
  for (const host of ['wiki.internal', 'a.wiki.internal', ''])
    t.equal(await leader.visit('wiki.internal', first.pem, host), null, host)
  t.match(await leader.visit('wiki.internal', first.pem, 'other.internal'), 'does not match')
  t.equal(new X509Certificate(leader.get('wiki.internal')?.issued?.chain ?? '').ca, false)

  const renew = async () => {
    await leader.set(
      'wiki.internal',
      withOrderRestarted(leader.get('wiki.internal') as Certificate),
    )
    await issueDueCertificates(leader.orderer)
  }
  await leader.change(() => [put('roots', '', { ...first, notAfter: Date.now() + 99 * DAY_MS })])
  await renew()
  const extended = await ensureRoot(leader.orderer)
  t.not(extended.pem, first.pem, 'an old root is extended')
  t.equal(await leader.visit('wiki.internal', first.pem), null)

  for (const round of ['a', 'a', 'b']) await replaceRoot(leader.orderer, round)
  await renew()
  const last = await ensureRoot(leader.orderer)
  t.equal(last.bridges.length, 2)
  t.equal(await leader.visit('wiki.internal', first.pem), null, 'by the former root')
  t.equal(await leader.visit('wiki.internal', last.pem), null, 'by the new root')

  await leader.follow({ 'wiki.internal': {} })
  t.same(leader.get('wiki.internal')?.issued?.names, ['wiki.internal'], 'no name outlives its site')
  const chosen = { directory: PRIVATE, email: null, ca: null, usedAt: 1, pausedUntil: 0 }
  await leader.change(() => [put('authorities', PRIVATE, chosen)])
  await leader.follow({ 'wiki.internal': {}, 'new.internal': {} })
  t.equal(leader.get('wiki.internal')?.wanted?.settings.directory, 'internal', 'it keeps its CA')
  t.equal(leader.get('new.internal')?.wanted?.settings.directory, PRIVATE)

  const moved = { 'wiki.internal': ACME }
  await leader.follow(moved)
  t.match(leader.stateOf('wiki.internal', ACME), {
    state: 'ordering',
    uncovered: { length: 0 },
    daysLeft: 89,
  })
  await leader.follow({ 'docs.internal': { ...ACME, aliases: ['wiki.internal'] } })
  t.ok(leader.get('wiki.internal')?.issued, 'it stays while a site has no other')
  await leader.follow({})
  t.same([...leader.state.certificates.keys()], [])
})

t.test('an order waits for the gateways, and survives edits and a removal', async t => {
  const leader = new Leader()
  const sites = { 'shop.test': { ...ACME, aliases: ['www.shop.test', '192.0.2.1'] } }
  await leader.follow(sites, { isAnswered: false })
  t.equal(leader.stateOf('shop.test', sites['shop.test']).state, 'waiting')
  t.equal(leader.state.certificates.size, 0)
  await leader.follow(sites)
  t.strictSame(leader.get('shop.test')?.wanted?.names, ['shop.test', 'www.shop.test'])
  t.equal(leader.stateOf('blog.test', {}).source, 'internal', "a site's CA is no default")
  await leader.complete('shop.test')
  const { issued } = leader.get('shop.test') as Certificate
  const swapped = { 'www.shop.test': { ...ACME, aliases: ['shop.test'] } }
  for (const next of [{}, sites, swapped, { 'shop.test': ACME }] as Sites[]) {
    await leader.follow(next)
    const record = leader.get('shop.test')
    t.same([leader.state.certificates.size, record?.issued], [1, issued])
    t.ok(record?.wanted === null || (record?.orderAt ?? 0) > Date.now(), 'nothing is ordered')
  }
  await leader.follow({ 'shop.test': { ...ACME, aliases: ['new.shop.test'] } })
  t.match(leader.get('shop.test'), { issued, orderAt: 0 })
  await leader.follow({})
  t.equal(leader.get('shop.test')?.wanted, null)
  await leader.follow({}, { now: Date.now() + 90 * DAY_MS })
  t.equal(leader.state.certificates.size, 0)
})

t.test("an operator's certificate is used, and never touched", async t => {
  const leader = new Leader()
  await leader.import(['shop.test', 'mail.test'])
  const imported = leader.get('shop.test')
  await leader.follow({ 'shop.test': ACME })
  t.match(leader.stateOf('shop.test', ACME), { state: 'valid', source: 'imported' })
  await leader.follow({ 'shop.test': { ...ACME, aliases: ['www.shop.test'] } })
  t.strictSame(leader.get('www.shop.test')?.wanted?.names, ['www.shop.test'])
  await leader.complete('www.shop.test')
  await leader.import(['*.shop.test'])
  await leader.follow({ 'shop.test': { tls: 'imported', aliases: ['www.shop.test'] } })
  t.equal(leader.get('www.shop.test'), undefined, 'ours would hide the wildcard')
  await leader.follow({})
  t.same(leader.get('shop.test'), imported)
  await leader.follow({ 'shop.test': ACME }, { now: Date.now() + 90 * DAY_MS })
  t.equal(leader.get('shop.test')?.wanted?.site, 'shop.test', 'until it has expired')
})

t.test('what removed sites have left gives way when the store is full', async t => {
  const leader = new Leader()
  const names = Array.from({ length: CERTIFICATES_MAX }, (_, at) => `s${at}.test`)
  const recordOf = (name: string) => ({
    ...emptyCertificate(name),
    issued: issuedFor([name], { origin: 'imported' }),
  })
  await leader.change(() => names.map(name => put('certificates', name, recordOf(name))))
  t.match(leader.fault('a.test', ACME), 'at most 1000 certificates')
  await leader.set('s7.test', { issued: issuedFor(['s7.test']), isLeftOver: true })
  t.equal(leader.fault('a.test', ACME), null)
  await leader.follow({ 'a.test': ACME, 'b.test': ACME })
  t.same(
    ['s7.test', 'a.test', 'b.test'].map(name => leader.get(name) !== undefined),
    [false, true, false],
  )
  t.match(leader.stateOf('b.test', ACME), { state: 'failed', error: /at most 1000/ })
})

t.test('a site is told before its write why its TLS cannot work', async t => {
  const leader = new Leader()
  const limited = { ...ADMIN, isLimited: true }
  t.equal(leader.fault('example.com', {}), null)
  t.match(leader.stateOf('example.com', {}), { directory: LETS_ENCRYPT, summary: /terms apply/ })
  t.match(leader.fault('*.example.com', {}), /DNS-01 only.*dns_hook/)
  t.equal(leader.fault('*.example.com', {}, { ...ADMIN, hasDnsHook: true }), null)
  t.equal(leader.fault('*.shop.test', {}, limited), null)
  t.match(leader.fault('example.com', { aliases: ['shop.local'] }), /no public CA.*shop\.local/)
  t.match(leader.fault('shop.test', { tls: 'acme' }), 'no public CA')
  t.match(leader.fault('shop.test', { tls: 'imported' }), 'cert import')
  t.match(leader.fault('shop.test', { acme: { directory: PRIVATE, ca: 'x' } }), /^acme\.ca: /)
  t.match(leader.fault('shop.test', ACME, limited), 'role admin')
  await leader.follow({ 'first.test': ACME })
  t.equal(leader.fault('shop.test', ACME, limited), null)
})

t.test('a name that fails is left out if that helps the others', async t => {
  const settings = { directory: PRIVATE, dns: false, keyType: 'ecdsa', profile: null } as const
  const wanted = { names: ['a', 'b', 'c'], settings, list: null, site: 'a' }
  const { state } = new Leader()
  const leftOut = (has: string, failing: string, day: number) => {
    const issued = has ? issuedFor([...has], { directory: PRIVATE }) : null
    const error = failing ? new OrderFailed('', [...failing]) : new Error('paused')
    const record = { ...emptyCertificate('a'), wanted, issued }
    return namesToLeaveOut(record, state, error, Date.now() + day * DAY_MS)?.join('')
  }
  t.equal(leftOut('', 'c', 0), 'c')
  t.equal(leftOut('', 'abc', 0), undefined)
  t.equal(leftOut('a', 'c', 0), 'c', 'b gains')
  t.equal(leftOut('ab', 'c', 0), undefined, 'nobody gains')
  t.equal(leftOut('ab', 'c', 61), 'c', 'the renewal is due')
  t.equal(leftOut('ab', '', 61), 'c', 'the CA blames no name')
  t.equal(leftOut('abc', 'c', 61), undefined, 'c would lose its certificate')
  t.equal(leftOut('abc', 'c', 80), 'c', 'all would')
})
