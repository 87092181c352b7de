/** CORS, and what `explain` says about it. */
import type { Test } from 'tap'
import { agentUrl } from '../../../../../scripts/lib/layout.ts'
import type { Explanation } from '../../../../src/sites/model/explain.ts'
import type { Served, Visit } from '../served.ts'

const SITE = 'http://cors.example'
const APP = 'https://app.example'
const ALLOWED = { 'allow-credentials': 'true', 'expose-headers': 'ETag', vary: 'Origin' }

export async function testCors(t: Test, gateway: Served): Promise<void> {
  /** The status, and the headers that concern CORS. */
  const ask = async (path: string, visit: Visit): Promise<Record<string, unknown>> => {
    const { status, headers } = await gateway.visit(SITE + path, visit)
    const own = Object.entries(headers).filter(([name]) => /^(?:access-control-|vary$)/.test(name))
    return {
      status,
      ...Object.fromEntries(
        own.map(([name, value]) => [name.replace('access-control-', ''), value]),
      ),
    }
  }
  const from = (origin: string): Visit => ({
    headers: { Origin: origin, 'Reply-Access-Control-Allow-Origin': 'https://backend.example' },
  })
  for (const origin of [APP, 'https://a.b.app.example'])
    t.strictSame(await ask('/', from(origin)), { status: 200, ...ALLOWED, 'allow-origin': origin })
  for (const origin of [
    'null',
    `${APP}.net`,
    'https://xapp.example',
    'http://app.example',
    `${APP}:81`,
  ])
    t.strictSame(await ask('/', from(origin)), { status: 200, ...ALLOWED }, origin)
  t.strictSame(await ask('/', {}), { status: 200, ...ALLOWED }, 'it varies also without Origin')
  t.equal((await gateway.visit(`${SITE}/`)).headers['x-cache'], 'HIT', 'these came from the cache')
  t.strictSame(await ask('/own', from(APP)), {
    status: 200,
    'allow-origin': 'https://backend.example',
  })
  for (const [path, status] of [
    ['/open/in', 401],
    ['/open/down', 502],
    ['/open/file/', 200],
  ] as const)
    t.strictSame(await ask(path, {}), { status, 'allow-origin': '*' }, path)
  t.strictSame(
    await ask('/', { ...from(APP), from: '127.0.0.10' }),
    { status: 403, ...ALLOWED, 'allow-origin': APP },
    'a ban',
  )

  const asked = {
    Origin: APP,
    'Access-Control-Request-Method': 'PUT',
    'Access-Control-Request-Headers': 'x-a',
  }
  const preflight = { method: 'OPTIONS', headers: asked }
  const vary = 'Origin, Access-Control-Request-Headers'
  t.strictSame(await ask('/private', preflight), {
    status: 204,
    ...ALLOWED,
    'allow-origin': APP,
    'allow-methods': 'GET, HEAD, POST, PUT, PATCH, DELETE',
    'allow-headers': 'x-a',
    'max-age': '600',
    vary,
  })
  t.strictSame(await ask('/open/in', preflight), {
    status: 204,
    'allow-origin': '*',
    'allow-methods': 'PUT',
    'allow-headers': 'Range',
    'max-age': '86400',
    vary,
  })
  t.hasStrict(
    await ask('/private', { method: 'OPTIONS', ...from(APP) }),
    { status: 401, 'allow-origin': APP },
    'no preflight',
  )
  t.hasStrict(await ask('/private', { headers: asked }), { status: 401 }, 'no preflight')
  t.strictSame(await ask('/own', preflight), { status: 200 }, 'the backend answers')

  const explain = async (path: string): Promise<string> => {
    const headers = Object.entries(asked).map(pair => pair.join(': '))
    const response = await fetch(`${agentUrl(gateway.node)}/v1/explain`, {
      method: 'POST',
      headers: { 'Content-Type': 'application/json' },
      body: JSON.stringify({ url: SITE + path, method: 'OPTIONS', headers }),
    })
    const { outcome } = (await response.json()) as Explanation
    return `${outcome.status} ${outcome.text}`
  }
  t.equal(await explain('/private'), `204 nginx answers the preflight, and allows PUT from ${APP}`)
  t.equal(
    await explain('/open/in'),
    '204 nginx answers the preflight, and does not allow the header x-a',
  )
}
