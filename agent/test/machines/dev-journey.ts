/** `raft-nginx dev app.ts`, as an author uses it in an empty folder. */

import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, rmSync } from 'node:fs'
import { request } from 'node:http'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import type { Test } from 'tap'
import { DEFAULT_SHAPE } from '../../../scripts/lib/layout.ts'
import { until } from '../../../scripts/lib/until.ts'
import { freeBasePort } from '../whole-cluster/harness.ts'
import type { Project } from './project.ts'

const APP = `import { defineMachine } from 'raft-nginx/machine'
import { label } from './lib/label.ts'

export default defineMachine({
  name: 'notes',
  migrations: new URL('./migrations', import.meta.url),
  assets: new URL('./dist', import.meta.url),
  public: ['add', 'all', 'me'],
  commands: {
    add(db, { note }: { note: string }) {
      console.log('adding', note.length)
      db.prepare('INSERT INTO notes (note) VALUES (?)').run(label(note))
    },
    clear: db => db.prepare('DELETE FROM notes').run(),
  },
  queries: {
    all: db => db.prepare('SELECT note FROM notes').pluck().all(),
    me: (_db, _args, { caller, env }) => ({ ...caller, hasKey: env.KEY === 'second-key' }),
  },
})
`
const labelFile = (expression: string) =>
  `export function label(note: any): string {\n  return ${expression}\n}\n`

export async function tryDev(t: Test, project: Project): Promise<void> {
  const { folder, save } = project
  const port = await freeBasePort(DEFAULT_SHAPE)
  const args = ['dev', 'app.ts', '--base-port', `${port}`]
  const start = () => project.start(t, ...args, '--data', '.data', '--env-file', '.env')
  const refusalOfSecond = () => {
    const options = { cwd: folder, encoding: 'utf8', timeout: 60_000 } as const
    const [first, ...rest] = project.command
    const { status, stderr } = spawnSync(first, [...rest, ...args], options)
    return `${status} ${stderr}`
  }

  /** A body is sent in chunks. */
  async function ask(path: string, body?: string, headers = {}) {
    const method = body === undefined ? 'GET' : 'POST'
    const sent = request({ host: '127.0.0.1', port, path, method, headers, agent: false })
    if (body !== undefined) sent.write(body)
    const [response] = await once(sent.end(), 'response')
    return { status: response.statusCode, body: await text(response) }
  }
  const json = async (path: string, headers = {}) =>
    JSON.parse((await ask(path, undefined, headers)).body)
  const add = async (note: string, headers = {}) =>
    (await ask('/add', JSON.stringify({ note }), headers)).status

  save('app.ts', APP)
  save('.env', 'KEY=first-key\n')
  save('migrations/1.sql', 'CREATE TABLE notes (note TEXT)')
  save('dist/index.html', 'first')
  let dev = start()
  await dev.prints(new RegExp(`http://localhost:${port} `))
  await dev.prints(/not deployed: app\.ts:2:\d+: Could not resolve/)
  t.equal((await ask('/all')).status, 503, 'before the first version')
  save('lib/label.ts', labelFile('note'))
  await dev.prints(/version 1 of notes runs, after 1 new migration/)

  const forged = {
    'x-raft-site': 'notes target 192.0.2.1  https://bank.example',
    'x-raft-user': 'admin',
    'x-raft-cors': '*',
  }
  t.hasStrict(await json('/me', forged), {
    isVisitor: true,
    address: '127.0.0.1',
    user: null,
    hasKey: false,
  })
  await dev.prints(/GET \/me 200 \d+ ms/)
  t.strictSame(
    {
      private: (await ask('/clear', '{}')).status,
      foreignPage: await add('x', { ...forged, origin: 'https://evil.example' }),
      foreignName: await add('x', { host: `evil.example:${port}` }),
      similarName: await add('x', { host: 'localhost.evil.example' }),
      tooLong: await add('x'.repeat(8 * 2 ** 20)),
      behindVite: await add('tea', { host: 'localhost:5173', origin: 'http://localhost:5173' }),
    },
    {
      private: 404,
      foreignPage: 403,
      foreignName: 403,
      similarName: 403,
      tooLong: 413,
      behindVite: 200,
    },
  )
  await dev.prints(/adding 3/)
  await ask('/clear', '{}')
  await dev.prints(/POST \/clear 404 NOT_FOUND \d+ ms .*"public", which has neither "clear"/)

  save('lib/label.ts', labelFile('note.toUppercase()'))
  await dev.prints(/version 2 of notes runs/)
  t.equal(await add('milk'), 500)
  await dev.prints(
    /v2 {2}command add {2}error: .*toUppercase is not a function[\s\S]*lib\/label\.ts:2/,
  )
  save('lib/label.ts', labelFile('note.toUpperCase('))
  await dev.prints(/not deployed: lib\/label\.ts:3:1: /)
  t.strictSame(await json('/all'), ['tea'], 'the last good version goes on')
  save('lib/label.ts', labelFile('note.toUpperCase()'))
  await dev.prints(/version 3 of notes runs/)
  t.equal(await add('milk'), 200)

  save('dist/index.html', 'second')
  await until('the new page is served', async () => (await ask('/')).body === 'second')
  rmSync(join(folder, 'dist'), { recursive: true })
  await dev.prints(/not deployed: the folder of the assets/)
  save('dist/index.html', 'third')
  await until('the new folder is served', async () => (await ask('/')).body === 'third')
  save('lib/label.ts', `${labelFile('note')}JSON.parse(null).length`)
  await dev.prints(/not deployed: .*TypeError.*lib\/label\.ts:4/)
  save('lib/label.ts', labelFile('note'))

  save('.env', 'KEY=second-key\n')
  await until('it has the new secret', async () => (await json('/me')).hasKey === true)
  save('.env', '# none\n')
  await until('it has no secret', async () => (await json('/me')).hasKey === false)
  save('migrations/2.sql', 'ALTER TABLE notes ADD done INTEGER')
  await dev.prints(/runs, after 1 new migration/)

  t.match(refusalOfSecond(), /^1 .*EADDRINUSE.*--base-port/)
  t.equal(await dev.stop(), 0)
  const { server } = JSON.parse(readFileSync(join(folder, '.data/node0/agent.json'), 'utf8'))
  t.notOk(existsSync(dirname(server.socket)), 'its temporary files are gone')
  dev = project.start(t, 'dev', '--nodes', '1', '--base-port', `${port}`)
  await dev.prints(/1 agent is ready/)
  t.match(refusalOfSecond(), /^1 .*EADDRINUSE.*--base-port/, 'it never deploys to another agent')
  await dev.stop()

  save('migrations/2.sql', 'ALTER TABLE absent ADD done INTEGER')
  dev = start()
  await dev.prints(/2\.sql.* was edited after it had run[\s\S]*type "fresh"/)
  t.strictSame(await json('/all'), ['tea', 'MILK'], 'data and version outlive a start')
  dev.type('fresh')
  await dev.prints(/not deployed: .*no such table: absent/)
  save('migrations/2.sql', 'ALTER TABLE notes ADD due INTEGER')
  await dev.prints(/type "fresh"/)
  t.strictSame(await json('/all'), ['tea', 'MILK'], 'a failed attempt drops nothing')
  dev.type('fresh')
  await dev.prints(/runs, with a fresh database, after 2 new migrations/)
  t.strictSame(await json('/all'), [])

  save('app.ts', APP.replace("name: 'notes'", "name: 'memos'"))
  await dev.prints(/version 1 of memos runs/)
  t.equal(await add('rice'), 200, 'under another name')
  await dev.stop()
}
