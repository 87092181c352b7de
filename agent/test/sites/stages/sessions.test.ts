// tier: rest

/** The forecast and the stages for TCP and UDP sites, on simulated sessions. */
import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import t from 'tap'
import { streamImpacts } from '../../../src/sites/explain/replay-streams.ts'
import { impactText } from '../../../src/sites/explain/replay-text.ts'
import type { Site } from '../../../src/sites/model/sites/site.ts'
import { ALL_TRAFFIC, TrafficComparison } from '../../../src/sites/stages/comparison.ts'
import { PathComparison } from '../../../src/sites/stages/path-comparison.ts'
import { streamSubjectsOf } from '../../../src/sites/stages/sessions.ts'
import { StageJudge } from '../../../src/sites/stages/stage-watch.ts'
import type { Catalog } from '../../../src/sites/traffic/catalog.ts'
import { StreamClients } from '../../../src/sites/traffic/stream-clients.ts'
import { line, START, talliesOf } from '../traffic/lines.ts'

const DB = { tcp: 5432, tls: 'off', pool: 'db' } as Site
const SUBJECT = 'site db'

interface Sessions {
  /** a second */
  readonly rate: number
  readonly bytes?: number
  readonly fail?: boolean
}

function readingOf({ rate, bytes = 1_000, fail = false }: Sessions, seconds = 1) {
  const all = Math.floor(rate * seconds)
  const bad = fail ? all : 0
  const sums = [all, 0, all - bad, 0, 0, bad, bad, 0, 0, 0, (all - bad) * bytes, 0, all]
  return { [SUBJECT]: sums, [ALL_TRAFFIC]: sums }
}

async function stage(site: Site, usual: Sessions, changed: Sessions): Promise<string> {
  const steps = Array.from({ length: 12 }, () => readingOf(usual, 10))
  const streams = streamSubjectsOf({ writes: new Map([['site/db', site]]) }, new Map())
  const comparison = new TrafficComparison(new Map(['a', 'b'].map(node => [node, steps])), {
    expect: [],
    streams,
  })
  const settings = {
    seconds: 90,
    hasProbes: false,
    needs: [[SUBJECT]],
    passesWithoutTraffic: false,
  }
  const paths = new PathComparison({ changed: [], unchanged: [] }, () => [])
  const judge = new StageJudge(settings, comparison, paths, 0)
  const conditions = new Map([['a', { kind: 'running', ageMs: 0 } as const]])
  for (let second = 0; ; second++) {
    comparison.add({
      seconds: 1,
      changed: new Map([['a', readingOf(changed)]]),
      unchanged: new Map([['b', readingOf(usual)]]),
    })
    const { kind, why } = await judge.judge({ conditions, probe: async () => null }, 1000 * second)
    if (kind !== 'watch') return `${kind} after ${second} s: ${why}`
  }
}

t.test('a stage judges sessions, or says at once that it cannot', async t => {
  const udp = { udp: 123, tls: 'off', pool: 'db' } as Site
  const cases: readonly (readonly [Site, usual: Sessions, changed: Sessions, RegExp])[] = [
    [DB, { rate: 5 }, { rate: 5 }, /^pass after 90 s: $/],
    [DB, { rate: 5 }, { rate: 5, bytes: 500 }, /^pass/],
    [DB, { rate: 5, bytes: 0 }, { rate: 5, bytes: 0 }, /^pass/],
    [DB, { rate: 0 }, { rate: 5 }, /^pass/],
    [DB, { rate: 5 }, { rate: 5, fail: true }, /^withdraw after \d\d? s: site db: 100 % .* failed/],
    [DB, { rate: 5 }, { rate: 5, bytes: 40 }, /^withdraw after 5 s: .* got 40 bytes/],
    [DB, { rate: 0 }, { rate: 0 }, /^hold after 5 s: the stage cannot judge site db.* own client/],
    [DB, { rate: 0.1 }, { rate: 0 }, /^hold after 5 s/],
    [DB, { rate: 5 }, { rate: 0 }, /^hold after 90 s: too few sessions .* own client/],
    [udp, { rate: 20 }, { rate: 2 }, /^pass/],
    [udp, { rate: 5 }, { rate: 50, bytes: 100 }, /^pass/],
    [udp, { rate: 5 }, { rate: 5, bytes: 0 }, /^withdraw after 5 s: .* got 0 bytes/],
  ]
  for (const [site, usual, changed, verdict] of cases)
    t.match(await stage(site, usual, changed), verdict)
})

t.test('the clients that a change would shut out', async t => {
  const clients = [
    { address: '10.0.0.1', sessions: 100, open: 0, ageMs: 1_000 },
    { address: '10.0.0.2', sessions: 3, open: 3, ageMs: 0 },
    { address: '10.0.0.3', sessions: 50, open: 0, ageMs: 900_000 },
    { address: '2001:db8::1', sessions: 2, open: 0, ageMs: 0 },
  ]
  const textOf = (fields: object | null, others: readonly Site[] = []): string => {
    const after = fields && { ...DB, ...fields }
    const written = [...others, ...(after ? [after] : [])]
    return streamImpacts(
      { site: 'db', before: DB, after, written, backendFault: undefined },
      clients,
    )
      .map(impact => `${impactText(impact)} [${impact.effect.signal ?? ''}]`)
      .join('\n')
  }
  t.equal(
    textOf({ access: { deny: ['10.0.0.1'] } }),
    "db: 10.0.0.1, 65 % of the last hour's sessions (about 100), would be refused by the site's address lists [refusals]",
  )
  const cases: readonly (readonly [object | null, RegExp])[] = [
    [{ access: { allow: ['10.1.0.0/16'] } }, /and others, 100 % .* \[refusals\]$/],
    [{ access: { deny: ['10.0.0.2'] } }, /10.0.0.2, .* \[refusals\]$/],
    [{ access: { deny: ['10.0.0.3'] } }, /10.0.0.3, .* \[\]$/],
    [{ access: { allow: ['10.0.0.0/8'] } }, /^$/],
    [{ tcp: 5433 }, /TCP port 5432 closed \[rate\]$/],
    [{ tcp: undefined, udp: 5432 }, /TCP port 5432 closed \[rate\]$/],
    [{ tcp: undefined }, /TCP port 5432 closed \[rate\]$/],
    [{ off: true }, /TCP port 5432 closed \[rate\]$/],
    [null, /TCP port 5432 closed \[rate\]$/],
    [{ udp: 5432, timeout: '2h' }, /^$/],
    [{ tls: 'auto' }, /TLS handshake \[missing\]$/],
    [{ connectionsPerClient: 2 }, /^db: 10.0.0.2, .* \[missing\]$/],
    [{ connectionsPerClient: 3 }, /^$/],
  ]
  for (const [fields, text] of cases) t.match(textOf(fields), text, JSON.stringify(fields))
  t.equal(textOf(null, [DB]), '', 'another site takes the port over')
})

t.test('a gateway knows the clients that have left, and those that are connected', async t => {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const socket = connect({ host: '127.0.0.1', port, localAddress: '127.0.0.7' })
  await once(server, 'connection')
  t.teardown(() => server.close() && socket.destroy())

  const sites = new Map([['db', { isStream: true, settings: { tcp: port } }]])
  const catalog = { sites } as unknown as Catalog
  const session = (address: string, status = '200') =>
    line({ site: 'db', path: '', request: null, address, status })
  const lines = [session('10.0.0.1'), session('10.0.0.1'), session('10.0.0.2', '403')]
  const clientsAfter = async (seconds: number, address: string | null = null) => {
    const clients = new StreamClients(address)
    for (const tally of talliesOf(lines)) clients.add(tally, catalog)
    return (await clients.of(['db'], catalog, START + seconds)).get('db')
  }
  const left = { address: '10.0.0.1', sessions: 2, open: 0, ageMs: 5_000 }
  const connected = { address: '127.0.0.7', sessions: 1, open: 1, ageMs: 0 }
  t.strictSame(await clientsAfter(5), [left, connected])
  t.strictSame(await clientsAfter(4_000, '127.0.0.1'), [connected])
  t.strictSame(await clientsAfter(5, '127.0.0.2'), [left])
})
