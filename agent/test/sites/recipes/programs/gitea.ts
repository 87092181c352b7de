/** git over HTTPS, and Gitea's pages and API. */
import type { Test } from 'tap'
import { freePort } from '../../../../../njs/test/gateway/mock-cluster.ts'
import { type Deployment, found } from '../deployment.ts'

const PASSWORD = 'a-long-password'

export async function testGitea(t: Test, app: Deployment): Promise<void> {
  const port = await freePort()
  app.write(
    'settings.ini',
    `RUN_USER = www-data
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = ${port}
ROOT_URL = ${app.url}/
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false
`,
  )
  const gitea = `gitea --work-path ${app.folder} --config ${app.path('app.ini')}`
  await app.run(`cp settings.ini app.ini
    ${gitea} migrate
    ${gitea} admin user create --username ann --password ${PASSWORD} --email ann@gitea.example --must-change-password=false`)
  await app.serve(port, `exec ${gitea} web`)
  await app.apply([[':3000', `:${port}`]])

  const api = `-u ann:${PASSWORD}`
  const created = await app.fetch('/api/v1/user/repos', `${api} -d 'name=shop&private=true'`)
  t.equal(JSON.parse(created.body).clone_url, `${app.url}/ann/shop.git`)
  const remote = `https://ann:${PASSWORD}@${app.host}/ann/shop.git`
  // Above 1 MiB, git sends its pack in chunks.
  const commits = await app.run(`git init -q -b feature/a work
    head -c 20M /dev/urandom >work/large
    git -C work add large
    git -C work -c user.name=Ann -c user.email=ann@gitea.example commit -q -m 'Add a large file'
    git -C work -c http.version=HTTP/1.1 push -q ${remote} feature/a
    git clone -q -b feature/a ${remote} copy
    cmp work/large copy/large
    git -C copy log --format=%s`)
  t.equal(commits, 'Add a large file\n', 'push and clone')
  await t.rejects(
    app.run(`GIT_TERMINAL_PROMPT=0 git ls-remote ${app.url}/ann/shop.git`),
    /Username/,
  )
  const compared = await app.fetch('/api/v1/repos/ann/shop/commits/feature%2Fa/status', api)
  t.equal(compared.status, 200, '%2F stays encoded')

  const _csrf = found((await app.fetch('/user/login')).body, /name="_csrf" value="([^"]+)"/)
  await app.post('/user/login', { _csrf, user_name: 'ann', password: PASSWORD })
  t.match(await app.fetch('/ann/shop'), { status: 200, body: /Add a large file/ }, 'logs in')
}
