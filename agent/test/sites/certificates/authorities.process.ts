// tier: long

/**
 * Orders against pebble, behind a proxy that behaves as real CAs do. Each test names its source: Boulder
 * (letsencrypt/boulder), which is Let's Encrypt, or step-ca (smallstep/certificates).
 */
import { createPublicKey, X509Certificate } from 'node:crypto'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { openAccount } from '../../../src/sites/certificates/accounts.ts'
import { AcmeClient } from '../../../src/sites/certificates/acme.ts'
import {
  accountForCa,
  newAccountKeyWrites,
  type RevocationOptions,
  revocationWrites,
} from '../../../src/sites/certificates/replacing.ts'
import {
  emptyCertificate,
  nextOrderAt,
  withOrderDueNow,
  withOrderRestarted,
  withWanted,
} from '../../../src/sites/certificates/schedule.ts'
import {
  type Certificate,
  put,
  secretsOf,
  type WantedCertificate,
} from '../../../src/sites/certificates/store.ts'
import { temporaryDirectory } from '../../whole-cluster/harness.ts'
import { LockHolder } from './lock-holder.ts'
import {
  type Answer,
  BINDING,
  edited,
  HAS_PEBBLE,
  type Pebble,
  problem,
  startPebble,
} from './pebble.ts'

t.setTimeout(800_000)
const WAIT_MS = 100_000
const { TEST_LANE = '0' } = process.env
/** Below the ports of this lane's clusters. */
const PORT = 10_490 + 1_000 * Number(TEST_LANE)
const binding = { kid: BINDING.kid, hmacKey: BINDING.key }

const folder = temporaryDirectory(t)
const hook = join(folder, 'dns-hook')
const holder = new LockHolder(hook)
let pebble: Pebble

const NEVER = new Promise<never>(() => {})
const count = (path: string) => pebble.accepted.filter(each => each.path.startsWith(path)).length
const stored = (name: string) => holder.state.certificates.get(name) ?? emptyCertificate(name)
const account = () => accountForCa(holder.state, pebble.directory)

function wanted(name: string, directory = pebble.directory): WantedCertificate {
  const settings = { directory, dns: false, keyType: 'ecdsa', profile: null } as const
  return { names: [name], settings, list: null }
}

const edit = (name: string, changed: (before: Certificate) => Certificate | null) =>
  holder.change(() => [put('certificates', name, changed(stored(name)))])
const add = (name: string, directory?: string) =>
  edit(name, before => withWanted(before, wanted(name, directory)))

/** @returns the message of the failure; null: a certificate was issued */
async function outcome(name: string): Promise<string | null> {
  await until(`the attempt for ${name} ends`, () => stored(name).orderAt > Date.now(), WAIT_MS)
  return stored(name).failure?.message ?? null
}

const order = (name: string) => add(name).then(() => outcome(name))
const renew = (name: string) => edit(name, withOrderDueNow).then(() => outcome(name))

function test(name: string, body: (t: Test) => Promise<void>): void {
  const options = { skip: !HAS_PEBBLE && 'pebble is not installed', timeout: 300_000 }
  const run = async (t: Test) => {
    await holder.change(({ certificates }) =>
      [...certificates.keys()].map(each => put('certificates', each, null)),
    )
    pebble.intercept = (_path, forward) => forward()
    pebble.accepted.length = 0
    await body(t)
  }
  t.test(name, options, run)
}

if (HAS_PEBBLE) {
  const ports = { port: PORT + 1, httpPort: PORT }
  pebble = await startPebble(t, folder, { ...ports, isSlow: false, badNonces: 0 })
  await holder.start(t, PORT)
  const { directory } = pebble
  const ca = readFileSync(pebble.caFile, 'utf8')
  const authority = { directory, ca, email: null, usedAt: 0, pausedUntil: 0 }
  await holder.change(() => [put('authorities', directory, authority)])
  await openAccount(holder.orderer, directory, { binding })
}

test('an order needs one new nonce and no look-up; a refused nonce is replaced', async t => {
  const paths: string[] = []
  pebble.intercept = (path, forward) => {
    paths.push(path)
    return forward()
  }
  t.equal(await order('nonce.test'), null)
  t.strictSame(
    paths.filter(path => /nonce|sign-me-up/.test(path)),
    ['/nonce-plz'],
  )
  let answers = 0
  pebble.intercept = async (path, forward) => {
    const answer = await forward()
    const isSpoilt = path !== '/dir' && answers++ % 2 === 0
    return isSpoilt ? { ...answer, headers: { ...answer.headers, 'replay-nonce': 'old' } } : answer
  }
  t.equal(await renew('nonce.test'), null)
  t.equal(count('/finalize'), 2)
})

test('Boulder: 24 names at their rate limits hold no other', async t => {
  const detail = 'too many certificates (50) already issued for "full.test" in the last 168h0m0s'
  pebble.intercept = async (_path, forward, payload) =>
    payload.includes('full.test')
      ? problem(429, 'rateLimited', detail, { 'retry-after': '86400' })
      : forward()
  const names = Array.from({ length: 24 }, (_, at) => `n${at}.full.test`)
  for (const name of names) await add(name)
  for (const name of names) await outcome(name)
  t.equal(await order('healthy.test'), null)
  t.match(await renew('n0.full.test'), detail)
  t.match(stored('n0.full.test'), { order: null, failure: { count: 1 } }, 'it was not sent again')
})

test("Boulder: the account's limit holds new names, and no renewal", async t => {
  await order('old.test')
  const detail = 'too many new orders (300) from this account in the last 3h0m0s'
  // By a clock that is a day behind.
  const dates = {
    date: 'Mon, 01 Jan 2024 00:00:00 GMT',
    'retry-after': 'Mon, 01 Jan 2024 01:00:00 GMT',
  }
  pebble.intercept = async (_path, forward, payload) =>
    payload.includes('new.test') ? problem(429, 'rateLimited', detail, dates) : forward()
  t.match(await order('new.test'), detail)
  await add('other.test')
  t.ok(nextOrderAt(stored('other.test'), holder.state) > Date.now() + 3_000_000)
  t.equal(await renew('old.test'), null)
  await holder.change(() => [put('accounts', pebble.directory, { ...account(), limitedUntil: 0 })])
})

test('Boulder: a paused name shows the whole link, and can be renewed once it is unpaused', async t => {
  const link = `https://portal.test/unpause?jwt=${'j'.repeat(700)}`
  pebble.intercept = async (path, forward) =>
    path === '/order-plz' ? problem(429, 'rateLimited', `Please visit: ${link}`) : forward()
  t.match(await order('paused.test'), link)
  pebble.intercept = (_path, forward) => forward()
  t.equal(await renew('paused.test'), null)
})

test('a CA, a hook, a validation or an order that hangs holds no other name', async t => {
  writeFileSync(hook, `#!/bin/sh\n[ $1 = cleanup ] && exec touch ${hook}.end\nexec sleep 300\n`, {
    mode: 0o755,
  })
  const hanging = new Set<string>()
  pebble.intercept = async (path, forward, payload) => {
    if (path === '/silent' || payload.includes('silent.test')) {
      hanging.add(path)
      return NEVER
    }
    const answer = await forward()
    const isSlow = path.startsWith('/authZ') && answer.body.includes('slow.test')
    const isStuck = answer.body.includes('stuck.test') && answer.body.includes('"certificate"')
    if (isSlow || isStuck) hanging.add(String(isSlow))
    if (isSlow) return edited(answer, { status: 'pending' })
    return isStuck ? edited(answer, { status: 'processing', certificate: undefined }) : answer
  }
  const silent = { ...account(), directory: new URL('/silent', pebble.directory).href, url: null }
  await holder.change(() => [put('accounts', silent.directory, silent)])
  await add('elsewhere.test', silent.directory)
  const names = [
    '*.hook.test',
    'slow.test',
    'stuck.test',
    ...[...'abcdefghij'].map(n => `${n}.silent.test`),
  ]
  for (const name of names) await add(name)
  await until('all of them hang', () => hanging.size === 4, WAIT_MS)
  t.equal(await order('healthy.test'), null)
  t.strictSame(
    names.filter(name => stored(name).orderAt > 0),
    [],
    'they still hang',
  )
  await edit('*.hook.test', () => null)
  await until('the record of a removed name is deleted', () => existsSync(`${hook}.end`), WAIT_MS)
  await holder.change(() => [
    put('accounts', silent.directory, null),
    put('certificates', 'elsewhere.test', null),
  ])
})

test('Boulder: a replica that lags, or is busy, loses nothing', async t => {
  const missing = problem(404, 'malformed', 'No such thing')
  const firstAnswers = new Map([
    ['order-plz', problem(503, 'rateLimited', 'Service busy', { 'retry-after': '0' })],
    ['finalize-order', problem(403, 'orderNotReady', 'it is pending')],
    ...['my-order', 'authZ', 'chalZ', 'certZ'].map(kind => [kind, missing] as const),
  ])
  let ready: Answer | undefined
  pebble.intercept = async (path, forward) => {
    const [, kind = ''] = path.split('/')
    const first = firstAnswers.get(kind)
    if (first && firstAnswers.delete(kind)) return first
    const answer = await forward()
    if (!path.startsWith('/my-order')) return answer
    const stale = count('/finalize') > 0 ? ready : undefined
    ready = JSON.parse(answer.body).status === 'ready' ? answer : undefined
    return stale ? { ...answer, body: stale.body } : answer
  }
  t.equal(await order('lag.test'), null)
  t.equal(firstAnswers.size, 0)
  t.strictSame([count('/order-plz'), count('/finalize')], [1, 1])
})

test('Boulder: a certificate that stays missing is downloaded by a later attempt', async t => {
  let missing: Answer | null = problem(404, 'malformed', 'Certificate not found')
  pebble.intercept = async (path, forward) => (path.startsWith('/certZ') && missing) || forward()
  t.match(await order('late.test'), 'Certificate not found')
  missing = { status: 200, headers: {}, body: '<html>' }
  t.match(await renew('late.test'), 'incomplete')
  missing = null
  t.equal(await renew('late.test'), null)
  t.strictSame([count('/order-plz'), count('/finalize')], [1, 1])
})

test('only a refusal of an order with "replaces" leads to a plain order', async t => {
  await order('ari.test')
  for (const answer of [
    problem(409, 'alreadyReplaced', 'it has an order'),
    problem(500, 'serverInternal', 'no such serial'),
  ]) {
    pebble.intercept = async (_path, forward, payload) =>
      payload.includes('replaces') ? answer : forward()
    const advice = { id: 'a.b', window: '', askAt: Date.now() + 3_600_000 }
    await edit('ari.test', before => ({ ...before, advice }))
    t.equal(await renew('ari.test'), null)
  }

  for (const status of [408, 504]) {
    const hints = new Set<boolean>()
    pebble.intercept = async (path, forward, payload) => {
      if (path !== '/order-plz') return forward()
      hints.add(payload.includes('replaces'))
      return problem(status, 'serverInternal', 'it took too long')
    }
    const advice = { id: 'a.b', window: '', askAt: Date.now() + 3_600_000 }
    await edit('ari.test', before => ({ ...before, advice }))
    t.match(await renew('ari.test'), 'it took too long')
    t.strictSame([...hints], [true], `status ${status}`)
  }
})

test('step-ca: a failed validation that stays pending ends with its cause', async t => {
  const error = { detail: 'The server could not connect to validation target' }
  for (const status of ['pending', 'invalid']) {
    pebble.intercept = async (path, forward) =>
      path.startsWith('/chalZ')
        ? { status: 200, headers: {}, body: JSON.stringify({ type: 'http-01', status, error }) }
        : forward()
    t.match(await order(`${status}.test`), `validation of ${status}.test failed: ${error.detail}`)
    t.equal(stored(`${status}.test`).order, null)
  }
})

test('an account of 1.1.0 gets its URL; a CA that refuses look-ups issues', async t => {
  const { directory } = pebble
  const { url } = account()
  const forget = () => holder.change(() => [put('accounts', directory, null)])
  await forget()
  t.equal(await order('account.test'), null)
  t.equal(account().url, url)
  await holder.change(() => [put('accounts', directory, { ...account(), url: `${url}ff` })])
  t.equal(await renew('account.test'), null, 'a wrong URL is corrected')
  await forget()
  pebble.intercept = async (path, forward, payload) =>
    path === '/sign-me-up' && !payload.includes('externalAccountBinding')
      ? problem(400, 'externalAccountRequired', 'a binding is required')
      : forward()
  t.match(await renew('account.test'), 'needs --eab-kid')
  await openAccount(holder.orderer, directory, { binding })
  t.equal(await renew('account.test'), null)
  t.equal(account().url, url)
})

/** @returns whether the CA still accepts the former key */
async function changeAccountKey(): Promise<() => Promise<boolean>> {
  const key = holder.key.decrypt(secretsOf(holder.state)?.encryptedKey ?? '')
  const old = new AcmeClient({ authority: account(), key, signal: holder.orderer.signal })
  old.account = account().url
  await holder.change(state => newAccountKeyWrites(state, holder.key))
  return () => old.post(old.account ?? '', null, false).then(Boolean, () => false)
}

test('a roll-over survives a crash after the answer of the CA', async t => {
  const { url } = account()
  let isCached = true
  pebble.intercept = async (path, forward) => {
    // Boulder keeps the former key in a cache for a moment.
    if (path === '/order-plz' && isCached) {
      isCached = false
      return problem(400, 'malformed', 'Unable to validate JWS :: JWS verification error')
    }
    const answer = await forward()
    if (path.startsWith('/rollover')) holder.crash()
    return answer
  }
  const isAccepted = await changeAccountKey()
  t.equal(await order('rolled.test'), null)
  t.match(account(), { url, retry: null, formerKeys: { length: 0 } })
  t.equal(count('/rollover'), 1)
  t.equal(await isAccepted(), false)
})

test('an order under way outlives a roll-over', async t => {
  let isAccepted: (() => Promise<boolean>) | undefined
  pebble.intercept = async (path, forward) => {
    if (!path.startsWith('/chalZ') || isAccepted) return forward()
    isAccepted = await changeAccountKey()
    return NEVER
  }
  t.equal(await order('during.test'), null)
  t.strictSame([count('/order-plz'), await isAccepted?.()], [1, false])
})

async function revoke(name: string, options: RevocationOptions): Promise<string | undefined> {
  const { fingerprint = '' } = stored(name).issued ?? {}
  await holder.change(state => revocationWrites(state, stored(name), options))
  const revocation = () => holder.state.revocations.get(fingerprint)
  const hasEnded = () => revocation()?.state !== 'waiting' || revocation()?.retry !== null
  await until('the revocation ends', hasEnded, WAIT_MS)
  return revocation()?.retry?.message ?? revocation()?.state
}

test('step-ca: without keyChange a new account takes the place of the old one', async t => {
  await order('step.test')
  const { url } = account()
  pebble.intercept = async (path, forward) =>
    path.startsWith('/rollover') ? problem(501, 'rejectedIdentifier', 'not implemented') : forward()
  const isAccepted = await changeAccountKey()
  await until('it has failed', () => account().retry !== null, WAIT_MS)
  t.match(account().retry?.message, 'needs --eab-kid')
  t.equal(await order('meanwhile.test'), null, 'orders go on with the former key')
  await openAccount(holder.orderer, pebble.directory, { binding })
  t.not(account().url, url)
  t.strictSame([account().formerKeys, await isAccepted()], [[], false])
  t.equal(await revoke('step.test', { reason: 'superseded' }), 'revoked', 'by its own key')
})

test('a revocation follows the renewal, and survives a crash', async t => {
  await order('revoked.test')
  const { issued } = stored('revoked.test')
  pebble.intercept = async (path, forward) => {
    const answer = await forward()
    if (path === '/revoke-cert' && answer.status === 200) holder.crash()
    return answer
  }
  t.equal(await revoke('revoked.test', { reason: 'superseded' }), 'revoked')
  const certificate = new X509Certificate(issued?.chain ?? '').raw.toString('base64url')
  t.strictSame(JSON.parse(pebble.accepted.at(-1)?.payload ?? ''), { certificate, reason: 4 })
  t.strictSame([count('/finalize'), count('/revoke-cert')], [2, 1])
  t.equal(holder.state.revocations.get(issued?.fingerprint ?? '')?.encryptedKey, null)
})

test('an imported certificate is revoked at once, or the operator hears why not', async t => {
  await order('imported.test')
  await edit('imported.test', ({ name, issued }) => {
    const { directory: _, ...rest } = issued ?? (t.bailout('not issued') as never)
    return { ...emptyCertificate(name), issued: { ...rest, origin: 'imported' } }
  })
  pebble.intercept = async (path, forward) =>
    path === '/revoke-cert' ? problem(403, 'unauthorized', 'not one of ours') : forward()
  t.match(await revoke('imported.test', { reason: 'keyCompromise' }), 'not one of ours')
  pebble.intercept = (_path, forward) => forward()
  t.equal(await revoke('imported.test', { reason: 'keyCompromise' }), 'revoked')
})

test('an order that is given up takes its private key with it', async t => {
  const restarts = {
    'anew.test': () => edit('anew.test', withOrderRestarted),
    'again.test': () =>
      edit('again.test', ({ name }) => withWanted(emptyCertificate(name), wanted(name))),
  }
  for (const [name, restart] of Object.entries(restarts)) {
    let first = ''
    pebble.intercept = async (path, forward) => {
      if (path.startsWith('/certZ') && first === '') {
        first = holder.key.decrypt(stored(name).order?.encryptedKey ?? '')
        await restart()
      }
      return forward()
    }
    t.equal(await order(name), null)
    const { publicKey } = new X509Certificate(stored(name).issued?.chain ?? '')
    t.notOk(publicKey.equals(createPublicKey(first)))
  }
})

test('a trial stores no certificate, and leaves no validation behind', async t => {
  const name = 'trial.test'
  const trial = { name, round: '1', wanted: wanted(name), challenges: [], result: null }
  await holder.change(() => [put('trials', name, trial)])
  await until('it ends', () => holder.state.trials.get(name)?.result !== null, WAIT_MS)
  t.match(holder.state.trials.get(name)?.result, { error: null, issuer: /Pebble/ })
  t.equal(holder.state.certificates.size, 0)
  t.match(pebble.accepted.at(-1), { path: /authZ/, payload: /deactivated/ })
})
