/** Matomo from its installer to a counted visit. */
import type { Test } from 'tap'
import { type Deployment, found } from '../deployment.ts'
import { DATABASE, startMariaDb, startPhp } from '../php.ts'

const PASSWORD = 'a-long-password-1'
const VISITOR = '127.0.0.9'

/** Debian moves the entry scripts to public/. The recipe is for the makers' layout, in which all is in one folder. */
const COPY = `cp -rL /usr/share/matomo/. .
rm -r public/plugins; mv public/* .; rmdir public; mkdir tmp
sed -i "s|/\\.\\./vendor_config|/vendor_config|" index.php piwik.php js/*.php
sed -i "s|/var/cache/matomo/tmp|$PWD/tmp|" vendor_config.php
sed -i "s|/usr/share/matomo|$PWD|" autoload.php
sed -i 's/^enable_internet_features = 1/enable_internet_features = 0/' config/global.ini.php`

export async function testMatomo(t: Test, app: Deployment): Promise<void> {
  await app.run(COPY)
  const databaseSocket = await startMariaDb(app)
  await app.apply([await startPhp(app)])
  await install(app, databaseSocket)

  const login = '/index.php?module=Login'
  const form_nonce = found((await app.fetch(login)).body, /name="form_nonce"[^>]* value="(\w+)"/)
  const home = await app.post(login, { form_login: 'ann', form_password: PASSWORD, form_nonce })
  t.match(home.body, /piwik\.userLogin = "ann"/, 'logs in')
  const token_auth = found(home.body, /piwik\.token_auth = "(\w+)"/)

  const tracker = await app.fetch('/matomo.js')
  t.hasStrict(tracker, { status: 200, headers: { 'cache-control': 'public, max-age=3600' } })
  const hit = '/matomo.php?idsite=1&rec=1&action_name=Offers&url=https://shop.example/offers'
  const counted = await app.fetch(hit, `--interface ${VISITOR} -A 'Mozilla/5.0 Firefox/140.0'`)
  t.hasStrict(counted, { status: 200, headers: { 'content-type': 'image/gif' } })
  const visits = await app.post('/index.php?module=API&format=json&idSite=1', {
    method: 'Live.getLastVisitsDetails',
    force_api_session: '1',
    token_auth,
  })
  const [{ visitIp, actionDetails }] = JSON.parse(visits.body)
  t.strictSame([visitIp, actionDetails[0].pageTitle], [VISITOR, 'Offers'], 'counts the visitor')

  const expected = {
    '/config/config.ini.php': 403,
    '/core/bootstrap.php': 403,
    '/lang/en.json': 403,
    '/plugins/Login/templates/login.twig': 403,
    '/plugins/Morpheus/images/logo.svg': 200,
    '/autoload.php': 404,
    '/no-such-page': 404,
  }
  for (const [path, status] of Object.entries(expected))
    t.equal((await app.fetch(path)).status, status, path)
}

async function install(app: Deployment, databaseSocket: string): Promise<void> {
  const step = (action: string) => `/index.php?module=Installation&action=${action}`
  found((await app.fetch('/')).body, /(Installation)/)
  await app.post(step('databaseSetup'), {
    type: 'InnoDB',
    host: databaseSocket,
    username: DATABASE.user,
    password: DATABASE.password,
    dbname: DATABASE.name,
    tables_prefix: 'matomo_',
    adapter: 'MYSQLI',
    schema: 'Mariadb',
  })
  await app.post(step('setupSuperUser'), {
    login: 'ann',
    password: PASSWORD,
    password_bis: PASSWORD,
    email: 'ann@matomo.example',
  })
  await app.post(step('firstWebsiteSetup'), {
    siteName: 'Shop',
    url: 'https://shop.example',
    timezone: 'UTC',
    ecommerce: '0',
  })
  await app.post(step('finished'), { submit: 'Continue' })
}
