/** Sites that ask visitors for a certificate. The two CAs have the same name. */
import type { Test } from 'tap'
import { siteCertificate } from '../../../../../scripts/lib/site-certificate.ts'
import { until } from '../../../../../scripts/lib/until.ts'
import { type Seen, type Served, startServers } from '../served.ts'
import { explained, type Request, send, statusOf } from './client.ts'

const PROXY = '127.0.0.7'
const REQUIRED = 'https://required.example/'
const OPTIONAL = 'https://optional.example/'
const OTHER = 'https://others.example/'
const CHALLENGE = 'http://required.example/.well-known/acme-challenge/token'

export async function testClientCertificates(t: Test, gateway: Served): Promise<void> {
  const { app } = await startServers(t)
  const own = await siteCertificate(['ann.internal'])
  const foreign = await siteCertificate(['bob.internal'])
  const pool = 'certified'
  await gateway.write({
    [`pool/${pool}`]: { servers: [{ address: app }] },
    'proxy/trusted': { from: [PROXY] },
    'site/required.example': { pool, clientCertificates: { ca: own.ca } },
    'site/others.example': { pool, catchAll: true, clientCertificates: { ca: foreign.ca } },
    'site/open.example': { pool, requestHeadersFrom: { 'X-Client': 'client-certificate-subject' } },
    'site/optional.example': {
      pool,
      cache: '10m',
      keepHttp: true,
      clientCertificates: { ca: own.ca, optional: true },
    },
  })
  const status = (url: string, given?: Request) => statusOf(gateway, url, given)
  const seen = async (url: string, given?: Request): Promise<Seen> =>
    JSON.parse((await send(gateway, url, given)).body)
  for (const url of [REQUIRED, OPTIONAL, OTHER])
    await until(`${url} has its certificate`, async () => {
      const { certified } = await send(gateway, url)
      return certified === `DNS:${new URL(url).host}`
    })

  t.equal(await status(REQUIRED), 400)
  t.equal(await status(REQUIRED, { pair: foreign }), 400)
  t.equal(await status(OPTIONAL, { pair: foreign }), 400)
  const names = ['X-Client-Subject', 'X_Client_Subject', 'X-Client-Verify', 'X-Client_Verify']
  const headers = Object.fromEntries(names.map(name => [name, 'forged']))
  const told = async (url: string, given: Request) =>
    Object.entries((await seen(url, { ...given, headers })).headers)
      .filter(([name]) => /^x.client/.test(name))
      .join(' ')
  t.match(
    await told(REQUIRED, { pair: own }),
    /^x-client-verify,SUCCESS x-client-subject,\S*CN=site\S*$/,
  )
  t.equal(await told(`${OPTIONAL}a`, {}), 'x-client-verify,NONE')
  t.equal(await told('http://optional.example/b', {}), '')
  const viaOther = await seen('https://open.example/', {
    pair: foreign,
    serverName: 'others.example',
  })
  t.equal(viaOther.headers['x-client'], undefined, "another site's verdict is not passed on")

  const countOf = async (given?: Request) => (await seen(`${OPTIONAL}page`, given)).count
  const personal = await countOf({ pair: own })
  const ofGuests = await countOf()
  t.not(ofGuests, personal, 'a guest does not get the page of a certificate')
  t.equal(await countOf(), ofGuests)
  t.ok((await countOf({ pair: own })) > ofGuests, 'nor the reverse')

  t.equal(await status('http://required.example/'), 308)
  const asHttps = { from: PROXY, headers: { 'X-Forwarded-Proto': 'https' } }
  t.equal(await status('http://required.example/', asHttps), 403)
  t.equal(await status(CHALLENGE), 404, 'an unknown challenge does not reach the backend')
  t.equal((await explained(gateway, CHALLENGE)).outcome.status, 404)
  for (const serverName of ['others.example', 'unknown.example', ''])
    for (const url of [REQUIRED, OPTIONAL])
      t.equal(await status(url, { pair: foreign, serverName }), 421, `named "${serverName}"`)
  t.equal((await explained(gateway, OTHER, ['Host: required.example'])).outcome.status, 421)

  for (const version of ['TLSv1.2', 'TLSv1.3'] as const) {
    const { session, status: first } = await send(gateway, OTHER, { pair: foreign, version })
    t.equal(first, 200)
    t.not(await status(REQUIRED, { session, version }), 200, `${version}: another site's session`)
    const earlier = await send(gateway, REQUIRED, { pair: own, version })
    t.equal(await status(REQUIRED, { pair: own, version, session: earlier.session }), 200)
  }
  await gateway.write({ 'site/others.example': null })
}
