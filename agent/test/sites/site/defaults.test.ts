// tier: rest

/** A site's `defaults` are visible, may be stated, and are never lost. On an agent without nginx. */
import t from 'tap'
import { connect } from '../../../src/sdk/client/client.ts'
import { declaredDigest } from '../../../src/sites/apply/declared.ts'
import { hasOtherHashThanNew, POOL, type Pool } from '../../../src/sites/pools/feature.ts'
import { run } from '../../cli/harness.ts'
import { realAgent } from '../../server/http/real-agent.ts'

const { base } = await realAgent(t)
const { rules, sites } = connect(base)
const TARGET = '--no-tls --respond 204'

const cli = (line: string, stdin = '') => run(['-e', base, ...line.split(' ')], { stdin })
const apply = (fields: string) =>
  cli(
    'apply - --name one',
    `sites:\n  filed.example: {tls: off, respond: {status: 204}${fields}}\n`,
  )

async function lastChange(): Promise<number> {
  return JSON.parse((await cli('log --json')).stdout).changes[0].number
}

/** The field as it is stored. */
async function stored(name: string): Promise<unknown> {
  const entry = (await rules.list({ kind: 'site' })).find(({ id }) => id === `${name}.example`)
  return entry === undefined ? 'no site' : (entry.rule as { defaults?: string }).defaults
}

t.test('commands show, keep, change and restore them', async t => {
  await cli(`site set new.example ${TARGET}`)
  t.equal(await stored('new'), '1.4')
  t.notMatch((await cli('site show new.example')).stdout, 'defaults')
  t.notMatch((await cli(`site set other.example ${TARGET} --preview --json`)).stdout, 'defaults')

  await cli(`site set old.example ${TARGET} --defaults 1.3`)
  t.match((await cli('site show old.example')).stdout, /^ {2}defaults 1\.3$.*--defaults 1\.3$/ms)
  for (const [line, expected, output] of [
    ['site set old.example --body-size 1m', undefined, /body-size default → 1m$/m],
    ['site set old.example --defaults 1.4', '1.4', /defaults 1\.3 → 1\.4/],
    ['undo', undefined, /old\.example/],
    ['site set old.example --unset defaults', '1.4', /defaults 1\.3 → 1\.4/],
    ['site set old.example --defaults 1.3', undefined, /defaults 1\.4 → 1\.3/],
    ['site remove old.example --yes', 'no site', /to undo this: raft-nginx undo \d+$/m],
    ['undo', undefined, /old\.example/],
  ] as const) {
    const { stdout } = await cli(line === 'undo' ? `undo ${await lastChange()}` : line)
    t.match(stdout, output, line)
    t.equal(await stored('old'), expected, line)
  }
  t.match(await cli('site set old.example --defaults 1.5'), { stderr: /1\.3.*1\.4/ })
})

t.test('the API copies them with a spec, and keeps them without the field', async t => {
  const { spec } = await sites.get('old.example')
  t.equal(spec.defaults, '1.3')
  const put = (json: object) =>
    connect(base).request('PUT', '/v1/sites/copy.example', { json: { spec: json, wait: false } })
  await put(spec)
  t.equal(await stored('copy'), undefined)
  await put({ ...spec, defaults: undefined, bodySize: '2m' })
  t.equal(await stored('copy'), undefined)
})

t.test('files may state them, and exports do', async t => {
  await apply(', defaults: 1.3')
  t.equal(await stored('filed'), undefined)
  t.match(await apply(', defaults: "1.3"'), { stdout: /^unchanged/ })
  t.match(await apply(''), { stdout: /^unchanged/, stderr: /keeps the defaults of 1\.3/ })
  const { sites: exported } = JSON.parse((await cli('export --json')).stdout)
  t.strictSame(
    [exported['filed.example'].defaults, exported['new.example'].defaults],
    ['1.3', undefined],
  )
  t.match(await apply(', defaults: 1.4'), { stdout: /defaults 1\.3 → none/ })
  t.equal(await stored('filed'), '1.4')
  t.match(await apply(', defaults: 1.4'), { stdout: /^unchanged/ })
  t.equal(declaredDigest({ pool: 'a', defaults: '1.3' }), declaredDigest({ pool: 'a' }))
})

t.test("a new pool gets nginx's hash if one more backend would fit", async t => {
  for (const [weights, isNative] of [
    [[1, 1], true],
    [[50, 50], true],
    [[50, 50, 50, 50], true],
    [[100, 100], false],
  ] as const) {
    const servers = weights.map((weight, at) => ({ address: `10.0.0.${at + 1}:80`, weight }))
    const pool = POOL.schema.parse({ servers, balance: 'ip' })
    const completed = POOL.complete?.(pool, {} as never) as Pool
    t.equal(completed.salt !== undefined, isNative, `${weights}`)
    t.equal(hasOtherHashThanNew(completed), false)
    t.equal(hasOtherHashThanNew(pool), isNative, 'an export points out a pool with the other hash')
  }
})
