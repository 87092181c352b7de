/** The checks in a site's own server, and the hits that the traffic log supplies for them. */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { Test } from 'tap'
import { agentUrl } from '../../../../scripts/lib/layout.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { workersOf } from '../../../src/nginx/nginx-processes.ts'
import { COMPILE_PATH } from '../../../src/sites/model/gateways/report.ts'
import type { RuleList } from '../../../src/sites/model/rules/api-types.ts'
import type { Served } from './served.ts'

/** Returns when only workers with a marker for sites are left. */
async function compile(gateway: Served): Promise<void> {
  const { node } = gateway
  await (await fetch(agentUrl(node) + COMPILE_PATH, { method: 'POST', body: '{}' })).text()
  const master = Number(readFileSync(join(node.prefix, 'run/nginx.pid'), 'utf8'))
  const folder = `${node.socket}.now`
  const isMarked = (pid: number): boolean =>
    existsSync(folder) && readdirSync(folder).some(name => existsSync(join(folder, name, `${pid}`)))
  await until('the workers have markers', () =>
    workersOf(master).every(({ pid, isDraining }) => isDraining || isMarked(pid)),
  )
}

async function expectHits(
  t: Test,
  gateway: Served,
  expected: Record<string, number>,
): Promise<void> {
  let found = {}
  await until('the hits are counted', async () => {
    const response = await fetch(`${agentUrl(gateway.node)}/v1/rules?limit=1000`)
    const { rules } = (await response.json()) as RuleList
    const hits = new Map(rules.map(({ kind, id, hits }) => [`${kind} ${id}`, hits]))
    found = Object.fromEntries(Object.keys(expected).map(name => [name, hits.get(name)]))
    return isDeepStrictEqual(found, expected)
  }).catch(() => {})
  t.strictSame(found, expected)
}

export async function exactHits(t: Test, gateway: Served, backend: string): Promise<void> {
  await gateway.write({
    'pool/counted': { servers: [{ address: backend }] },
    'site/counted.example': { tls: 'off', pool: 'counted', cache: '10m' },
    'header/counted.example/*': { headers: { 'X-Counted': '1' } },
    'purge/counted.example/*': {},
  })
  await gateway.write({ 'purge/counted.example/page': {} })
  await compile(gateway)
  for (const path of ['/page', '/page', '/page?a', '/other', '/other'])
    t.equal((await gateway.visit(`http://counted.example${path}`)).headers['x-counted'], '1')
  await expectHits(t, gateway, {
    'pool counted': 5,
    'header counted.example/*': 5,
    'purge counted.example/page': 3,
    // A script would also have counted the older purge of /page.
    'purge counted.example/*': 2,
  })
}

/** A cached page stays when the purges move from the live way into a `map`, and goes with each purge that matches it. */
export async function purgesOnBothWays(t: Test, gateway: Served): Promise<void> {
  const urls = [
    '/a',
    '/a?b=1',
    '/A',
    '/ab',
    '/a/b',
    '/%61',
    '/x/../a',
    '//a',
    '/caf%C3%A9',
    '/p/7',
    '/$a',
    '/z',
  ]
    .map(path => `http://purged.example${path}`)
    .concat('http://www.purged.example/a')
  let counts: number[] = []
  const renewed = async (): Promise<string[]> => {
    const before = counts
    counts = []
    for (const url of urls) counts.push((await gateway.seen(url)).count)
    return urls
      .filter((_, at) => counts[at] !== before[at])
      .map(url => url.replace('http://purged.example', ''))
  }
  const site = { tls: 'off', pool: 'app', cache: '10m', aliases: ['www.purged.example'] }
  await gateway.write({ 'site/purged.example': site })
  await renewed()
  const many = Array.from({ length: 40 }, (_, at) => `purged.example/old/${at}`)
  const steps: readonly (readonly [ids: string[], paths: string[]])[] = [
    [
      ['purged.example/a', 'purged.example/caf%C3%A9', 'purged.example/$a'],
      ['/a', '/a?b=1', '/%61', '/x/../a', '//a', '/caf%C3%A9', '/$a'],
    ],
    [
      ['purged.example/a?b=1', 'purged.example~^/p/\\d+$', '/a/*'],
      ['/a?b=1', '/a/b', '/p/7'],
    ],
    [many, []],
    [['www.purged.example/*'], ['http://www.purged.example/a']],
  ]
  for (const [ids, paths] of steps) {
    await gateway.write(Object.fromEntries(ids.map(id => [`purge/${id}`, {}])))
    t.strictSame(await renewed(), paths, `after ${ids[0]}`)
    await compile(gateway)
    t.strictSame(await renewed(), [], 'the same keys after the reload')
  }
}
