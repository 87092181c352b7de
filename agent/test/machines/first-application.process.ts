// runs: network

/**
 * A new user's way from an empty folder to three gateways, with Vite and Drizzle from npm, and Chromium. The application has
 * three bugs, and the terminal of `dev` must name the file and the line of each.
 */

import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { DEFAULT_SHAPE } from '../../../scripts/lib/layout.ts'
import { until } from '../../../scripts/lib/until.ts'
import { sitePortsOf, succeed } from '../sites/certificates/sites.ts'
import { BROWSER, openTab, type Tab } from '../ui/browser.ts'
import { CALM, freeBasePort, startCluster } from '../whole-cluster/harness.ts'
import { copyOfPackage, Project } from './project.ts'

const PACKAGES = ['vite@8.4.6', 'drizzle-orm@0.45.4', 'jose@6.3.1']
const SITE = 'notes.example'

const FILES = {
  'package.json': '{"type": "module"}',
  '.env': 'SESSION_KEY=the-key-that-signs-the-cookies\n',
  'drizzle/0000_notes.sql':
    'CREATE TABLE notes (id INTEGER PRIMARY KEY, owner TEXT NOT NULL, note TEXT NOT NULL, state TEXT NOT NULL)',
  'schema.ts': `import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core'
export const notes = sqliteTable('notes', { id: integer().primaryKey(), owner: text(), note: text(), state: text() })
`,
  'session.ts': `import { jwtVerify, SignJWT } from 'jose'
export const cookieOf = (user: string, key: string) =>
  new SignJWT({ user }).setProtectedHeader({ alg: 'HS256' }).sign(Buffer.form(key))
export async function userOf(cookies: string, key: string) {
  const [, jwt] = /session=([^;]+)/.exec(cookies) ?? []
  return jwt ? (await jwtVerify(jwt, Buffer.from(key))).payload.user : null
}
`,
  'app.ts': `import { eq } from 'drizzle-orm'
import { drizzle } from 'drizzle-orm/better-sqlite3'
import { Hono } from 'hono'
import { setCookie } from 'hono/cookie'
import { defineMachine } from 'raft-nginx/machine'
import { notes } from './schema.ts'
import { cookieOf, userOf } from './session.ts'

export default defineMachine({
  name: 'notes',
  migrations: new URL('./drizzle', import.meta.url),
  assets: new URL('./dist', import.meta.url),
  fallback: '/index.html',
  public: ['add', 'mine', '/sign-in'],
  authenticate: ({ headers }, { env }) => userOf(headers.cookie ?? '', env.SESSION_KEY),
  commands: {
    add(db, { note }, { caller, reject, after }) {
      const owner = caller.auth ?? reject('SIGN_IN', { status: 401 })
      const { id } = drizzle(db).insert(notes).values({ owner, note: note.trimmed(), state: 'new' }).returning().get()
      console.log(owner, 'has added note', id)
      after(0, 'file', { id })
    },
    file: (db, { id }) => drizzle(db).update(note).set({ state: 'filed' }).where(eq(notes.id, id)).run(),
  },
  queries: {
    mine: (db, _args, { caller }) =>
      ({ user: caller.auth, notes: drizzle(db).select().from(notes).where(eq(notes.owner, caller.auth)).all() }),
  },
  routes: ({ env }) =>
    new Hono().post('/sign-in', async c => {
      const { user } = await c.req.parseBody()
      setCookie(c, 'session', await cookieOf(user, env.SESSION_KEY), { httpOnly: true })
      return c.redirect('/', 303)
    }),
})
`,
  'index.html': `<!doctype html>
<h1></h1>
<form method="post" action="/sign-in"><input name="user" aria-label="Name"><button>Sign in</button></form>
<input id="note" aria-label="Note"><button id="add">Add</button>
<p></p>
<h2></h2>
<script type="module" src="/page.ts"></script>
`,
  'page.css': 'h1 { color: rgb(0, 0, 128) }',
  'page.ts': `import './page.css'
const find = (selector: string) => document.querySelector(selector)!
find('h2').textContent = 'At ' + location.pathname
new EventSource('/mine').onmessage = ({ data }) => {
  const { user, notes } = JSON.parse(data)
  find('h1').textContent = 'Notes of ' + (user ?? 'nobody')
  find('p').textContent = notes.map(({ note, state }) => note + ' is ' + state).join(', ')
}
find('#add').onclick = () => fetch('/add', { method: 'POST', body: JSON.stringify({ note: find('#note').value }) })
`,
}

const timeout = 600_000
const options = { timeout, skip: !BROWSER && 'chromium is not installed' }
t.setTimeout(timeout)

const project = new Project(t, copyOfPackage(t))
const run = (program: string, ...args: string[]) =>
  promisify(execFile)(program, args, { cwd: project.folder })
const buildPage = () => run('node_modules/.bin/vite', 'build')

function edit(file: string, before: string, after: string): void {
  project.save(file, readFileSync(join(project.folder, file), 'utf8').replace(before, after))
}

async function signIn(tab: Tab, origin: string): Promise<void> {
  await tab.page.goto(origin)
  await tab.field('Name').fill('ann')
  await tab.button('Sign in').click()
}

/** The second link has the name of a query, which the page then watches. */
async function reloadDeepLinks(tab: Tab, origin: string, heading: string): Promise<void> {
  for (const path of ['/notes/7', '/mine']) {
    await tab.page.goto(origin)
    await tab.page.evaluate(`history.pushState(null, '', '${path}')`)
    await tab.page.reload()
    await tab.sees(`At ${path}`)
    await tab.sees(heading)
  }
}

async function addNote(tab: Tab, note: string): Promise<void> {
  await tab.field('Note').fill(note)
  await tab.button('Add').click()
}

t.test('the terminal of dev leads to each bug', options, async t => {
  for (const [name, content] of Object.entries(FILES)) project.save(name, content)
  await run('npm', 'install', '--no-audit', '--no-fund', '--prefer-offline', ...PACKAGES)
  const tab = await openTab(t, BROWSER as string)
  const port = await freeBasePort(DEFAULT_SHAPE)
  const origin = `http://127.0.0.1:${port}`
  const dev = project.start(t, 'dev', 'app.ts', '--env-file', '.env', '--base-port', `${port}`)
  await dev.prints(/not deployed: .*build the page first/)
  await buildPage()
  await dev.prints(/version 1 of notes runs/)
  await reloadDeepLinks(tab, origin, 'Notes of nobody')

  await signIn(tab, origin)
  await dev.prints(/sign-in {2}error: TypeError: Buffer\.form is not a function\n.*session\.ts:3/)
  edit('session.ts', 'Buffer.form', 'Buffer.from')
  await dev.prints(/version 2 of notes runs/)
  await signIn(tab, origin)
  await tab.sees('Notes of ann')
  await reloadDeepLinks(tab, origin, 'Notes of ann')

  await addNote(tab, 'tea')
  await dev.prints(/command add {2}error: TypeError: .*trimmed is not a function\n.*app\.ts:19/)
  edit('app.ts', 'trimmed()', 'trim()')
  await dev.prints(/version 3 of notes runs/)
  await addNote(tab, 'tea')
  await dev.prints(/command add {2}ann has added note 1/)
  await tab.sees('tea is new')

  await dev.prints(/file {2}error: ReferenceError: note is not defined\n.*app\.ts:23/)
  edit('app.ts', 'update(note)', 'update(notes)')
  await tab.sees('tea is filed')

  edit('page.ts', 'Notes of', 'Written by')
  await buildPage()
  const built = readFileSync(join(project.folder, 'dist/index.html'), 'utf8')
  await until('it serves the new build', async () => (await (await fetch(origin)).text()) === built)
  await tab.page.reload()
  await tab.sees('Written by ann')
  const color = await tab.page.evaluate('getComputedStyle(document.querySelector("h1")).color')
  t.equal(color, 'rgb(0, 0, 128)')
  t.strictSame(tab.faults, [])
  t.equal(await dev.stop(), 0)
})

t.test('one deployment takes the same folder to three gateways', options, async t => {
  const { nodes } = await startCluster(t, { nodes: 3, compiler: 'auto' }, CALM)
  const [app = '', env = ''] = ['app.ts', '.env'].map(name => join(project.folder, name))
  await succeed(nodes, 'machine', 'deploy', app, '--env-file', env)
  await succeed(nodes, 'site', 'set', SITE, '--tls', 'off', '--machine', 'notes')
  const tab = await openTab(t, BROWSER as string, SITE)
  const origins = nodes.map(node => `http://${SITE}:${sitePortsOf(node).http}`)
  await reloadDeepLinks(tab, origins[1], 'Written by nobody')
  for (const [at, origin] of origins.entries()) {
    await (at === 0 ? signIn(tab, origin) : tab.page.goto(origin))
    await tab.sees('Written by ann')
    await addNote(tab, `note ${at}`)
    await tab.sees(`note ${at} is filed`)
  }
  await tab.sees('note 0 is filed, note 1 is filed, note 2 is filed')
  await reloadDeepLinks(tab, origins[1], 'Written by ann')
  await until('the logs have the last note', async () =>
    (await succeed(nodes, 'machine', 'logs', 'notes')).includes('ann has added note 3'),
  )
  t.strictSame(tab.faults, [])
})
