/**
 * The state machine of the table in cases.ts. The header `X-Run` is a URL of the test's outside service (service.ts), and also names
 * the rows that the request stores.
 */
import { Hono } from 'hono'
import { HTTPException } from 'hono/http-exception'
import { stream } from 'hono/streaming'
import { defineMachine } from 'raft-nginx/machine'
import { z } from 'zod'

const runOf = c => c.req.header('X-Run')
/** Reports a step to the service. `gate` waits until the test opens it, and `spend` succeeds once. */
const tell = async (run, step) => (await fetch(`${run}/${step}`, { method: 'POST' })).ok
const tellOutcome = (c, call) =>
  call.then(
    () => tell(runOf(c), 'stored'),
    () => tell(runOf(c), 'failed'),
  )

function insert(db, { caller }, text) {
  db.prepare('INSERT INTO notes VALUES (?, ?)').run(caller.headers['x-run'], text)
  return text
}

let refreshing = null
const GUEST = { name: 'nobody' }

export function machineOf(version: number) {
  return defineMachine({
    name: 'routes',
    migrations: ['CREATE TABLE notes (run TEXT NOT NULL, text TEXT NOT NULL)'],
    schemas: {
      book: z.object({
        // A second pass through the schema would show.
        seat: z.string().transform(seat => `seat ${seat}`),
        row: z.number().default(1),
      }),
      pay: z.unknown().transform(() => {
        throw new HTTPException(402, { message: 'no credit' })
      }),
    },
    public: ['notes', '/r'],
    async authenticate({ headers }) {
      if (headers['x-user'] === 'forged') throw new Error('bad signature')
      if (headers['x-user'] === 'guest') return { name: crypto.randomUUID() }
      if (headers['x-user']?.startsWith('traced')) await tell(headers['x-run'], 'authenticate')
      if (headers['x-user'] === 'constant') return GUEST
      if (headers['x-user'] === 'traced-text') return 'ann'
      if (headers['x-user'] === 'traced-instance') return new URLSearchParams('name=ann')
      return headers['x-user'] ? { name: headers['x-user'], since: new Date(0) } : null
    },
    commands: {
      note: (db, text, context) => insert(db, context, text),
      book: (db, { seat, row }, context) => insert(db, context, `${seat}, row ${row}`),
      greet: (db, { name } = { name: 'nobody' }, context) => void insert(db, context, name),
      echo: (_db, args) => ({ args, at: new Date(0), bytes: Buffer.from('a') }),
      measure: (_db, text) => text.length,
      whoAmI: (_db, _, { caller }) => caller.auth.name,
      isGuest: (_db, _, { caller }) => caller.auth === GUEST,
      pay: (db, _, context) => insert(db, context, 'paid'),
      stamp: (db, step, context) => insert(db, context, `${step} by version ${version}`),
      sign(db, _, context) {
        const { isVisitor, address, user, token, auth } = context.caller
        insert(db, context, `${auth.name} since ${auth.since.getTime()}`)
        return { isVisitor, address, user, token }
      },
      refuse(db, _, context) {
        insert(db, context, 'undone')
        context.reject('SOLD_OUT', { status: 409, message: 'no jam', data: { item: 'jam' } })
      },
      violate: db => db.prepare("INSERT INTO notes VALUES ('', NULL)").run(),
      fail(db, _, context) {
        insert(db, context, 'undone')
        throw new Error('a bug')
      },
    },
    queries: {
      notes: (db, _, { caller }) =>
        db
          .prepare('SELECT text FROM notes WHERE run = ? ORDER BY rowid')
          .pluck()
          .all(caller.headers['x-run']),
    },
    routes: ({ commands, queries, caller }) => {
      const app = new Hono().basePath('/r')
      app.all('/note/:text', async c => c.text(await commands.note(c, c.req.param('text'))))
      app.all('/unawaited', c => {
        void tellOutcome(c, commands.note(c, 'click'))
        return c.redirect('/')
      })
      app.all('/wait-until', c => {
        c.executionCtx.waitUntil(tellOutcome(c, commands.note(c, 'click')))
        return c.redirect('/')
      })
      app.all('/after-response', async c => {
        await queries.notes(c)
        void tell(runOf(c), 'gate').then(() => tellOutcome(c, commands.note(c, 'click')))
        return c.redirect('/')
      })
      app.all('/late', c => {
        const gate = tell(runOf(c), 'gate')
        c.executionCtx.waitUntil(gate.then(() => tellOutcome(c, commands.note(c, 'click'))))
        return c.redirect('/')
      })
      app.all('/download', c =>
        stream(c, async out => {
          await out.write('content')
          await tell(runOf(c), 'gate')
          await tellOutcome(c, commands.note(c, 'sent'))
        }),
      )
      app.all('/finally', async c => {
        try {
          return c.text(await commands.note(c, 'work'))
        } catch {
          await commands.note(c, 'undo')
          return c.text('failed')
        } finally {
          await tellOutcome(c, commands.note(c, 'clean up'))
        }
      })
      app.all('/refresh', async c => {
        refreshing ??= commands.note(c, 'refreshed').finally(() => {
          refreshing = null
        })
        return c.text(await refreshing)
      })
      app.all('/renew', async c => {
        if (!(await tell(runOf(c), 'spend'))) return c.text('spent', 401)
        return c.text(await commands.note(c, 'renewed'))
      })
      app.all('/read-write-read', async c => {
        const before = await queries.notes(c)
        await commands.note(c, 'first')
        const between = await queries.notes(c)
        await commands.note(c, 'second')
        return c.json([before, between, await queries.notes(c)])
      })
      app.all('/parallel', async c =>
        c.json(await Promise.all(['a', 'b', 'c'].map(text => commands.note(c, text)))),
      )
      app.all('/caught/:command', async c => {
        await commands.note(c, 'before')
        const call = commands[c.req.param('command')](c, { seat: 1 })
        const { status, code, data } = await call.catch(error => error)
        await commands.note(c, 'after')
        return c.json({ status, code, data })
      })
      app.all('/survived', async c => {
        await commands.note(c, 'before')
        const outcome = await commands.fail(c).catch(() => 'failed')
        await commands.note(c, 'after')
        return c.text(outcome)
      })
      app.all('/call/:command', async c => {
        const { args } = c.req.query()
        return c.json([await commands[c.req.param('command')](c, args && JSON.parse(args))])
      })
      app.all('/long', async c => {
        const text = 'é😀'.repeat(100_000)
        return c.json((await commands.echo(c, text)).args === text)
      })
      app.all('/escaped/:length', async c =>
        c.json(await commands.measure(c, '\x01'.repeat(Number(c.req.param('length'))))),
      )
      app.all('/same-auth', async c => c.json((await commands.whoAmI(c)) === caller(c).auth.name))
      app.all('/is-guest', async c =>
        c.json([await commands.isGuest(c), await commands.isGuest(c)]),
      )
      app.all('/check', async c => c.text((await commands.note(c, 'counted')) && 'ok'))
      app.all('/decide', async c => {
        try {
          const { length } = await queries.notes(c)
          await tell(runOf(c), 'gate')
          return c.text(await commands.note(c, `saw ${length}`))
        } finally {
          await tell(runOf(c), 'finally')
        }
      })
      app.all('/checkout', async c => {
        await commands.stamp(c, 'ordered')
        await tell(runOf(c), 'gate')
        return c.text(await commands.stamp(c, 'paid'))
      })
      return app
    },
  })
}
