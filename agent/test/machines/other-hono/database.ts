/** Routes of a state machine with a database that touch what we rely on in Hono, beyond those of the table of routes. */
import { Hono } from 'hono'
import { getCookie, setCookie } from 'hono/cookie'
import { cors } from 'hono/cors'
import { etag } from 'hono/etag'
import { HTTPException } from 'hono/http-exception'
import { streamSSE } from 'hono/streaming'
import { defineMachine } from 'raft-nginx/machine'

export const web = defineMachine({
  name: 'web',
  migrations: ['CREATE TABLE notes (text TEXT)'],
  assets: new URL('./page', import.meta.url),
  fallback: '/index.html',
  public: ['/'],
  commands: {
    note: (db, text) => db.prepare('INSERT INTO notes VALUES (?) RETURNING text').pluck().get(text),
    refuse: (_db, _args, { reject }) => reject('SOLD_OUT', { status: 409 }),
  },
  queries: {
    missing: (_db, _args, { reject }) => reject('NO_NOTE', { status: 404 }),
  },
  routes: ({ commands, queries, caller }) => {
    const handled = new Hono()
      .use('*', (_c, next) => next())
      .get('/refused', c => commands.refuse(c))
      .onError((error, c) => c.text(`handled ${error.code}`, 418))
    return new Hono()
      .use('/wrapped/*', cors(), etag(), async (c, next) => {
        c.set('word', getCookie(c, 'word'))
        await next()
        setCookie(c, 'seen', 'yes')
      })
      .get('/wrapped/note', async c => c.text(await commands.note(c, c.get('word'))))
      .get('/wrapped/refused', c => commands.refuse(c))
      .get('/context/:word', c =>
        c.json([c.req.param('word'), c.req.query('q'), c.env.KEY, caller(c).isVisitor]),
      )
      .post('/form', async c => c.text(await commands.note(c, (await c.req.parseBody()).text)))
      .get('/events', c =>
        streamSSE(c, async out => {
          for (const text of ['a', 'b']) await out.writeSSE({ data: await commands.note(c, text) })
          await out.close()
        }),
      )
      .get('/refused', c => commands.refuse(c))
      .get('/refused-query', c => queries.missing(c))
      .get('/refused-first', async c => {
        try {
          return await commands.refuse(c)
        } finally {
          await commands.note(c, 'clean up')
        }
      })
      .get('/exception', () => {
        throw new HTTPException(403, { message: 'keep out' })
      })
      .route('/handled', handled)
  },
})
