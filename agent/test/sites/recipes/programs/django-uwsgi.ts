/** Django's admin in the uwsgi protocol. */
import type { Test } from 'tap'
import { freePort } from '../../../../../njs/test/gateway/mock-cluster.ts'
import type { Deployment } from '../deployment.ts'
import { checkProject, createProject } from '../django.ts'

export async function testDjangoUwsgi(t: Test, app: Deployment): Promise<void> {
  await createProject(app, 'static')
  await app.run('mkdir media; echo picture >media/a.txt')
  const port = await freePort()
  const options = `--plugin python3 --master --socket 127.0.0.1:${port} --module shop.wsgi`
  await app.serve(port, `exec uwsgi ${options}`)
  await app.apply([[':3031', `:${port}`]])

  await checkProject(t, app)
  const echo = await app.fetch('/echo/a', '--interface 127.0.0.9')
  t.equal(JSON.parse(echo.body).address, '127.0.0.9', "REMOTE_ADDR is the visitor's")
  t.equal((await app.fetch('/media/a.txt')).body, 'picture\n')
  t.equal((await app.fetch('/media/../db.sqlite3')).status, 404)
}
