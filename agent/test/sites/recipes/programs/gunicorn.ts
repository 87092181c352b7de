/** Django's admin under Gunicorn with a single worker, and with files first. */
import { once } from 'node:events'
import type { Test } from 'tap'
import type { Deployment } from '../deployment.ts'
import { checkProject, createProject } from '../django.ts'

export async function testGunicorn(t: Test, app: Deployment): Promise<void> {
  await createProject(app, 'public/static')
  app.write('public/500.html', 'Back soon')
  const socket = app.path('gunicorn.sock')
  const server = await app.serve(socket, `exec gunicorn -t 300 -b unix:${socket} shop.wsgi`)
  await app.apply()

  await checkProject(t, app)

  const stalled = app.gateway.open('https://gunicorn.example/large').end()
  t.teardown(() => stalled.destroy())
  const [unread] = await once(stalled, 'response')
  unread.on('error', () => {})
  const meanwhile = await app.fetch('/echo/a', '--max-time 20')
  t.equal(meanwhile.status, 200, 'a visitor who does not read leaves the worker free')

  await server.end()
  t.hasStrict(await app.fetch('/admin/'), { status: 502, body: 'Back soon' }, 'error page')
  t.equal((await app.fetch('/static/admin/css/base.css')).status, 200, 'files need no backend')
}
