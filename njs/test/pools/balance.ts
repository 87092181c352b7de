/** The ways to choose a server, each before and after its reload. */
import type { Test } from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import type { Page, Visit } from '../rules/fleet.ts'
import { App, deadServer, GATEWAYS, type Gateways } from './applications.ts'

const KEYS = 60

function startApps(t: Test): Promise<[App, App, App]> {
  return Promise.all([App.start(t, 'a'), App.start(t, 'b'), App.start(t, 'c')])
}

function countIn(answers: string, name: string): number {
  return answers.split(name).length - 1
}

export async function hashes(t: Test, fleet: Gateways): Promise<void> {
  const [a, b, c] = await startApps(t)
  let noise = 0
  const ways: Record<string, (key: number) => [string, Visit?]> = {
    ip: key => ['/?pool=ip', { from: `127.0.0.${key + 2}` }],
    path: key => [`/${key}?pool=path&r=${noise++}`],
    'header:X-User': key => ['/?pool=header', { headers: { 'X-User': `\xe4${key}` } }],
    'cookie:id': key => ['/?pool=cookie', { headers: { Cookie: `x=${noise++}; id=${key}` } }],
  }
  const sets = Object.keys(ways).map(
    way => `pool set ${way.split(':')[0]} ${a.address} ${b.address} --balance ${way}`,
  )
  await fleet.run(...sets)
  const first = new Map<string, string>()
  await fleet.bothWays(async () => {
    for (const [way, ask] of Object.entries(ways)) {
      for (const at of [0, 1]) {
        const answers = await fleet.answers(at, KEYS / 2, ask)
        t.equal(answers, first.get(way) ?? answers, `${way}: the same servers`)
        t.match(answers, /a.*b|b.*a/)
        first.set(way, answers)
      }
    }
  })
  const paths = (at = 2) => fleet.answers(at, KEYS, key => [`/${key}?pool=path`])
  const before = await paths()
  await fleet.run(`pool add path ${c.address}`)
  const grown = await paths()
  t.match(before, new RegExp(`^${grown.replaceAll('c', '.')}$`), 'keys move only to a new server')
  t.match(grown, /c/)
  c.stop()
  t.equal(await paths(), before, 'and back while it is dead')
  await fleet.run(`pool set next ${await deadServer()}`, 'canary set path --to next --percent 50')
  t.equal((await paths(0)).replaceAll(/[ab]/g, ''), '', 'a dead canary costs no request')
}

function cookiesOf({ headers }: Page): string {
  return (headers['set-cookie'] ?? []).map(cookie => cookie.split(';')[0]).join('; ')
}

export async function stickySessions(t: Test, fleet: Gateways): Promise<void> {
  const [a, b, c] = await startApps(t)
  await fleet.run(`pool set a.example ${a.address} ${b.address} --balance sticky`)
  const visit = (at: number, Cookie = '') =>
    fleet.get(at, '/?pool=a.example', { headers: { Cookie } })
  const visitorOf = (name: string): Promise<string> =>
    until(`a visitor of ${name}`, async () => {
      const page = await visit(0)
      return page.body === name && cookiesOf(page)
    })
  const stays = async (cookie: string, name: string): Promise<void> => {
    for (const at of [...GATEWAYS, ...GATEWAYS]) {
      const page = await visit(at, cookie)
      t.same([page.body, cookiesOf(page)], [name, ''])
    }
  }
  const ofA = await visitorOf('a')
  const ofB = await visitorOf('b')
  t.match(ofA, /^raft_pool_a\.example=[0-9a-f]{16}$/)
  await fleet.run(`pool set a.example ${c.address} ${a.address}*9 ${b.address}`)
  await fleet.bothWays(async () => {
    await stays(ofA, 'a')
    await stays(ofB, 'b')
  })
  t.match(cookiesOf(await visit(0, 'raft_pool_a.example=%zz')), /=[0-9a-f]{16}$/)
  b.stop()
  const moved = await visit(1, ofB)
  t.match(cookiesOf(moved), /^[^;]+$/, 'one cookie, for the server that has answered')
  await b.listen()
  await stays(cookiesOf(moved), moved.body)

  const d = await App.start(t, 'd')
  const e = await App.start(t, 'e')
  const canary = 'canary set a.example --to new --percent 50'
  await fleet.run(`pool set new ${d.address} ${e.address}`, canary)
  const ofD = await visitorOf('d')
  await stays(ofD, 'd')
  await fleet.run('canary remove a.example --promote')
  await stays(ofD, 'd')
}

export async function leastConnections(t: Test, fleet: Gateways): Promise<void> {
  const [a, b, c] = await startApps(t)
  const avoidsBusy = async (pool: string, what: string): Promise<void> => {
    const held = fleet.get(1, `/held?pool=${pool}`)
    const busy = await until('it is held', () => [a, b].find(app => app.held.length > 0) ?? false)
    const free = busy === a ? b : a
    t.equal(await fleet.answers(1, 6, () => [`/?pool=${pool}`]), free.name.repeat(6), what)
    t.equal((await fleet.get(1, `/?pool=${pool}`)).headers['x-server'], free.address)
    busy.release()
    await held
  }
  await fleet.run(
    `pool set least ${a.address} ${b.address} --balance least-conn`,
    `pool set side ${a.address} ${b.address}`,
    `pool set main ${c.address} --balance least-conn`,
    'canary set main --to side --percent 100',
  )
  await fleet.compile()
  await avoidsBusy('least', 'compiled')
  await avoidsBusy('main', 'in a canary')
  await fleet.run(`pool set other ${c.address}`)
  await avoidsBusy('least', 'after a change of another pool')
  b.stop()
  t.equal(await fleet.answers(0, 4, () => ['/?pool=least']), 'aaaa', 'with retries')
  await fleet.run(`pool set least ${c.address} --force`)
  t.equal(await fleet.answers(0, 2, () => ['/?pool=least']), 'cc', 'never by an old block')
}

export async function backupsAndSockets(t: Test, fleet: Gateways): Promise<void> {
  const a = await App.start(t, 'a')
  const u = await App.start(t, 'u', true)
  const dead = [await deadServer(), await deadServer(), await deadServer()].join(' ')
  await fleet.run(
    `pool set well ${a.address} --backup ${u.address}`,
    `pool set ill ${dead} --backup ${u.address}`,
    `pool set socket ${u.address} --backup ${a.address} --check tcp`,
  )
  await fleet.bothWays(async way => {
    const answers = (pool: string) => fleet.answers(0, 5, () => [`/a%2Fb?pool=${pool}`])
    t.equal(await answers('well'), 'aaaaa', way)
    t.equal(await answers('socket'), 'uuuuu', 'a socket is not checked')
    t.equal(await answers('ill'), 'uuuuu', 'more dead servers than attempts')
    t.equal(u.lastTarget, '/a%2Fb?pool=ill')
  })
  const held = fleet.get(0, '/held?pool=socket')
  await until('it is held', () => u.held.length > 0)
  const stderr = `1 connection to ${u.address}`
  t.match(await fleet.cli(`pool drain socket ${u.address} --wait 0.1`), { code: 3, stderr: /unix/ })
  await until('only that one is left', async () => {
    return (await fleet.cli(`pool drain socket ${u.address} --wait 1`)).stderr.includes(stderr)
  })
  u.release()
  t.equal((await held).body, 'u')
  t.equal((await fleet.get(2, '/?pool=socket')).body, 'a')
}

export async function slowStart(t: Test, fleet: Gateways): Promise<void> {
  const [a, b] = await startApps(t)
  const list = async () => (await fleet.cli('pool list slow')).stdout
  const hasHealth = async () => (await fleet.cli('rules show health slow')).code === 0
  await fleet.run(`pool set slow ${a.address} --slow-start 1h`)
  await until('the checker has seen the pool', hasHealth)
  await fleet.run(`pool add slow ${b.address}`)
  await until('b starts', async () => /starting/.test(await list()))
  const shareOfB = async () => countIn(await fleet.answers(1, KEYS, () => ['/?pool=slow']), 'b')
  await fleet.bothWays(async way => void t.ok((await shareOfB()) < KEYS / 6, way))
  await fleet.run('pool set slow --slow-start 1s')
  await until('b has started', async () => !/starting/.test(await list()))
  await fleet.compile()
  t.equal(await shareOfB(), KEYS / 2, 'then nginx takes turns again')
}
