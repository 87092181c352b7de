// tier: long
// runs: network

/** Runs the manual's recipes for machines that need packages from npm, with those packages. */

import { execFile } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { gatewayUrl } from '../../../scripts/lib/layout.ts'
import { until } from '../../../scripts/lib/until.ts'
import { Operator, post } from '../machines/deployed.ts'
import { CALM, startCluster, temporaryDirectory } from '../whole-cluster/harness.ts'
import { codeBelow } from './page-commands.ts'

const PACKAGES = ['drizzle-orm@0.45.4', 'drizzle-kit@0.31.11', 'eventsource@4.0.0']

const project = temporaryDirectory(t)
const run = (program: string, ...args: string[]) =>
  promisify(execFile)(program, args, { cwd: project })

writeFileSync(join(project, 'package.json'), '{"type": "module"}')
await run('npm', 'install', '--no-audit', '--no-fund', ...PACKAGES)
const cluster = await startCluster(t, { nodes: 1 }, CALM)
const node = await cluster.leader()
const operator = new Operator(t, cluster)

async function generateMigration(moreColumns: string): Promise<void> {
  writeFileSync(
    join(project, 'schema.ts'),
    `import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core'
    export const users = sqliteTable('users', {
      id: integer().primaryKey(), name: text().notNull().unique(), ${moreColumns}
    })`,
  )
  await run('npx', 'drizzle-kit', 'generate', '--dialect', 'sqlite', '--schema', 'schema.ts')
}

t.test('Drizzle runs with the migrations that drizzle-kit generates', async t => {
  const file = join(project, 'users.ts')
  writeFileSync(file, codeBelow('state-machines.md', 'Drizzle, and SQL files', 'ts'))
  await generateMigration('')
  await operator.run('machine', 'deploy', file)
  t.equal((await post(node, 'users/add', { name: 'ann' })).text.trim(), '{"id":1,"name":"ann"}')
  t.match(await post(node, 'users/add', { name: 'ann' }), { status: 409, text: /users\.name/ })

  await generateMigration("role: text().notNull().default('guest')")
  await operator.run('machine', 'deploy', file)
  const [all = ''] = await operator.everywhere('users/all')
  t.strictSame(JSON.parse(all), [{ id: 1, name: 'ann', role: 'guest' }])
})

t.test("the page's EventSource gets each result, also after a deployment", async t => {
  const seats = (nobody: string) => `import { defineMachine } from 'raft-nginx/machine'
    export default defineMachine({
      name: 'seats',
      migrations: ['CREATE TABLE seats (seat TEXT PRIMARY KEY, who TEXT)'],
      commands: { take: (db, { seat, who }) => db.prepare('INSERT INTO seats VALUES (?, ?)').run(seat, who) },
      queries: {
        taken: db => db.prepare('SELECT who FROM seats').pluck().get() ?? '${nobody}',
      },
    })`
  await operator.deploy('seats.mjs', seats('nobody'))
  const { EventSource } = createRequire(`${project}/`)('eventsource')
  const code = codeBelow('watch-a-query.md', 'Watch a query', 'js')
  const page = `${code.replace('/taken', `${gatewayUrl(node)}/fsm/seats/taken`)}\nreturn taken`
  const shown: string[] = []
  const source = new Function('EventSource', 'show', page)(EventSource, shown.push.bind(shown))
  t.teardown(() => source.close())
  const shows = (text: string) => until(`the page shows ${text}`, () => shown.at(-1) === text)

  await shows('nobody')
  await operator.deploy('seats.mjs', seats('free'))
  await shows('free')
  await post(node, 'seats/take', { seat: 'a1', who: 'ann' })
  await shows('ann')
  t.strictSame([...new Set(shown)], ['nobody', 'free', 'ann'])
})
