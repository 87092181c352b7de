/** All that keeps or acts on the time, while the leader's clock is wrong. Needs libfaketime. */

import t from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import { Operator } from '../machines/deployed.ts'
import { cli, listed, succeed } from '../sites/certificates/sites.ts'
import { longTest, sized } from '../tier.ts'
import { Clocks, skip } from './clocks.ts'
import { temporaryDirectory } from './harness.ts'

t.setTimeout(400_000)

const DAY_S = 86_400
const BAN = '203.0.113.9'
const MODULE = `import { defineMachine } from 'raft-nginx/machine'
export default defineMachine({
  name: 'clock',
  state: () => ({ count: 0 }),
  commands: { stamp: () => new Date(), count: state => ++state.count },
  queries: { time: () => new Date() },
})`
const TIMERS = `import { defineMachine } from 'raft-nginx/machine'
export default defineMachine({
  name: 'timers',
  migrations: ['CREATE TABLE rings (name, timeMs)',
    "CREATE TABLE stamps (at DEFAULT CURRENT_TIMESTAMP, made DEFAULT (strftime('%FT%TZ', 'now')))"],
  commands: {
    stamp: db => db.prepare("INSERT INTO stamps DEFAULT VALUES RETURNING made, strftime('%FT%TZ', at), strftime('%FT%TZ')").raw().get(),
    set: (db, args, { after }) => [after(100, 'ring', 'soon'), after(3_600_000, 'ring', 'late')],
    ring: (db, name, { timeMs }) => db.prepare('INSERT INTO rings VALUES (?, ?)').run(name, timeMs),
  },
  queries: {
    rings: db => db.prepare('SELECT * FROM rings').all(),
    time: db => db.prepare("SELECT strftime('%FT%TZ', 'now')").pluck().get(),
  },
})`

function timesIn(text) {
  const found = text.match(/\d{4}-\d\d-\d\dT\d\d:[\d:.]+Z|(?<="timeMs": ?)\d+/g) ?? []
  return found.map(time => Number(time) || Date.parse(time))
}

/** The distinct times in a text, as hours from now. */
function hoursIn(text) {
  const times = timesIn(text)
  const hours = times.map(time => Math.round((time - Date.now()) / 3_600_000) + 0)
  return times.length > 0 ? [...new Set(hours)].sort() : text
}

function statusSays(node, pattern) {
  let said = ''
  return until(`status says ${pattern}`, async () => {
    const { stdout, stderr } = await cli([node], 'status')
    said = stdout + stderr
    return pattern.test(said)
  }).catch(error => {
    throw new Error(`${error.message}, but it says:\n${said}`)
  })
}

t.test('a leader stores no wrong time, and deletes nothing by it', { skip }, async t => {
  const clocks = await Clocks.start(t)
  const { cluster } = clocks
  const leader = await cluster.leader()
  const run = line => succeed([leader], '--json', ...line.split(' '))
  const get = async path => (await cluster.agent(leader).get(path)).body
  const once = async (method, path) => {
    const headers = { 'Idempotency-Key': method }
    return (await cluster.agent(leader).ask({ method, path, body: '{}', headers })).body.trim()
  }
  const call = async path =>
    (await cluster.agent(leader).ask({ method: 'POST', path, body: '{}' })).body
  /** Whether a list still has all the times that it had before, and gets a right one. */
  const growing = (change, list) => {
    let before = []
    return async round => {
      await run(change(round))
      const text = await run(list)
      const lost = before.filter(time => !timesIn(text).includes(time))
      before = timesIn(text)
      // The history also names the ends of bans, tokens and certificates.
      return { lost, hours: hoursIn(text).filter(hours => hours !== 1 && hours !== 90 * 24) }
    }
  }
  const GROWN = { lost: [], hours: [0] }

  // A new backup directory would restart the modules.
  await run(`backups set ${temporaryDirectory(t)}`)
  const operator = new Operator(t, cluster)
  await operator.deploy('clock.js', MODULE)
  await operator.deploy('timers.js', TIMERS)
  await run(`deny add ${BAN} --for 1h`)
  await run('kv versions enable app/ --days 1')

  const TABLE = [
    ["a module's command", async () => hoursIn(await call('/fsm/clock/stamp')), [0]],
    ["a module's query", async () => hoursIn(await get('/fsm/clock/time')), [0]],
    ["the SQL of a module's command", async () => hoursIn(await call('/fsm/timers/stamp')), [0]],
    ["the SQL of a module's query", async () => hoursIn(await get('/fsm/timers/time')), [0]],
    [
      "a module's timers",
      async round => {
        await call('/fsm/timers/set')
        const rings = await until('the short timer has run', async () => {
          const text = await get('/fsm/timers/rings')
          return text.match(/soon/g)?.length === round + 1 && text
        })
        return { hours: hoursIn(rings), wasEarly: rings.includes('late') }
      },
      { hours: [0], wasEarly: false },
    ],
    ["a module's idempotency key", () => once('POST', '/fsm/clock/count'), '1'],
    ["the store's idempotency key", () => once('PUT', '/v1/kv/once?cas=0'), 'true'],
    ['a ban', async () => (await run('deny list')).includes(BAN), true],
    [
      "--for, typed on the leader's host",
      async round => {
        const ban = `192.0.2.${round}`
        const site = `for${round}.example`
        await clocks.type(leader, 'deny', 'add', ban, '--for', '1h')
        await clocks.type(leader, 'site', 'set', site, '--respond', '200', '--for', '1h')
        const shown = [await run(`deny show ${ban}`), await get(`/v1/sites/${site}`)]
        // A site also names the end of its certificate.
        return shown.map(text => Math.max(...hoursIn(text).filter(hours => hours !== 90 * 24)))
      },
      [1, 1],
    ],
    [
      'tokens',
      async round => {
        await run(`acl add --name token${round} --ttl 1h`)
        const text = await run('acl list')
        return { latest: Math.max(...hoursIn(text)), hasExpired: /"expired": ?true/.test(text) }
      },
      { latest: 1, hasExpired: false },
    ],
    [
      'certificates',
      async round => {
        const name = `site${round}.example`
        // The site is stored, although no nginx serves it.
        await cli([leader], 'site', 'set', name, '--respond', '200')
        return hoursIn(
          await until('it is issued', async () => (await listed([leader], name))?.expires),
        )
      },
      [90 * 24],
    ],
    ['backups', growing(() => 'backups now', 'backups list'), GROWN],
    ['versions', growing(round => `kv set app/a ${round}`, 'kv log app/'), GROWN],
    ['history', growing(round => `deny add 198.51.100.${round}`, 'log --all --limit 100'), GROWN],
  ]
  const in1970 = DAY_S - Math.round(Date.now() / 1000)
  // The first round stores what the others must keep.
  const ROUNDS = [
    ['with right clocks', 'jump', 0],
    ['after a jump of 400 days', 'jump', 400 * DAY_S],
    ['after a boot in 1970', 'boot', in1970],
    ['after a boot 400 days ahead', 'boot', 400 * DAY_S],
    ['after a jump to 1970', 'jump', in1970],
  ].slice(0, sized(2, 5))

  for (const [round, [when, how, offsetS]] of ROUNDS.entries()) {
    await clocks[how](leader, offsetS)
    await succeed(cluster.nodes, 'leader', 'set', leader.id)
    for (const [what, observe, expected] of TABLE)
      t.strictSame(await observe(round).catch(String), expected, `${what} ${when}`)
    const side = offsetS > 0 ? 'ahead' : 'behind'
    if (offsetS !== 0)
      await statusSays(leader, new RegExp(`${leader.id}: its clock is \\w+ ${side}`))
  }
  await clocks.jump(leader, 0)
  await statusSays(leader, /^(?!.*(its clock|stored time)).*leader/s)
})

t.test('an edge follows the voters, and the only voter its own clock', { skip }, async t => {
  const clocks = await Clocks.start(t, { nodes: 1, nginx: false, peers: 'tls' })
  const voter = await clocks.cluster.leader()
  const edge = await clocks.cluster.addEdge('node1')
  const isBanned = async node =>
    (await clocks.cluster.agent(node).get('/v1/rules?kind=deny&hits=members')).body.includes(BAN)
  await succeed([voter], 'deny', 'add', BAN, '--for', '1h')
  await new Operator(t, clocks.cluster).deploy('clock.js', MODULE)

  await clocks.boot(edge, 7_200)
  await statusSays(voter, /node1\s+its clock is 2h(\d+s)? ahead/)
  const { body } = await clocks.cluster.agent(edge).get('/fsm/clock/time?stale')
  t.strictSame(hoursIn(body), [0])
  t.ok(await isBanned(voter))

  await clocks.jump(voter, 7_200)
  await until('the ban has ended', async () => !(await isBanned(voter)))
  await clocks.put(voter, '/v1/kv/a')
  await clocks.jump(voter, 0)
  t.ok(await until('the ban has returned', () => isBanned(voter)))
  await clocks.boot(voter, 0)
  t.ok(await statusSays(voter, /the stored time is (2h|1h5\dm) ahead/))
})

longTest(
  "SQL stores the cluster's time",
  async t => {
    const clocks = await Clocks.start(t, { nginx: false, machine: 'sql' })
    const leader = await clocks.cluster.leader()
    const statements = [
      'CREATE TABLE IF NOT EXISTS times(at TEXT)',
      "INSERT INTO times VALUES(strftime('%Y-%m-%dT%H:%M:%SZ')) RETURNING at",
    ]
    const request = {
      method: 'POST',
      path: '/fsm/sql/execute',
      body: JSON.stringify({ statements }),
    }
    for (const offsetS of [-DAY_S, DAY_S]) {
      await clocks.jump(leader, offsetS)
      t.strictSame(hoursIn((await clocks.cluster.agent(leader).ask(request)).body), [0])
    }
  },
  { skip },
)
