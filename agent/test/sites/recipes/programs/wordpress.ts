/** WordPress from its installer to a post with a picture. */
import { randomBytes } from 'node:crypto'
import type { Test } from 'tap'
import { type Deployment, found } from '../deployment.ts'
import { DATABASE, startMariaDb, startPhp } from '../php.ts'

const PASSWORD = 'a long password 1'
const SCRIPT = '<?php echo "has ", "run";'

export async function testWordPress(t: Test, app: Deployment): Promise<void> {
  await deploy(app)
  await installAndLogIn(t, app)
  await publishWithPermalink(t, app)
  const upload = await uploadPicture(t, app)
  await refuseScripts(t, app, upload)
}

/** With an ordinary wp-config.php, which knows nothing of a proxy. */
async function deploy(app: Deployment): Promise<void> {
  await app.run('cp -rL /usr/share/wordpress/. .; rm wp-config.php')
  const databaseSocket = await startMariaDb(app)
  app.write(
    'wp-config.php',
    `<?php
define('DB_NAME', '${DATABASE.name}');
define('DB_USER', '${DATABASE.user}');
define('DB_PASSWORD', '${DATABASE.password}');
define('DB_HOST', 'localhost:${databaseSocket}');
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);
$table_prefix = 'wp_';
require_once __DIR__ . '/wp-settings.php';
`,
  )
  await app.apply([await startPhp(app)])
}

async function installAndLogIn(t: Test, app: Deployment): Promise<void> {
  t.equal((await app.fetch('/', '-L')).url, `${app.url}/wp-admin/install.php`, 'knows its URL')
  const installed = await app.post('/wp-admin/install.php?step=2', {
    weblog_title: 'Notes of Ann',
    user_name: 'ann',
    admin_password: PASSWORD,
    admin_password2: PASSWORD,
    admin_email: 'ann@wordpress.example',
  })
  t.match(installed.body, /WordPress has been installed/)
  t.match((await app.fetch('/wp-admin', '-L')).url, `${app.url}/wp-login.php?redirect_to=`)
  const dashboard = await app.post('/wp-login.php', { log: 'ann', pwd: PASSWORD, testcookie: '1' })
  t.hasStrict(dashboard, { status: 200, url: `${app.url}/wp-admin/` }, 'logs in')
  t.match(dashboard.body, /<title>Dashboard/)
  t.match(await app.run('cat .cookies'), /\tTRUE\t\d+\twordpress_sec_/, 'PHP knows of HTTPS')
  const style = await app.fetch('/wp-admin/css/login.min.css')
  t.hasStrict(style.headers, { 'content-type': 'text/css', 'cache-control': 'max-age=315360000' })
}

async function publishWithPermalink(t: Test, app: Deployment): Promise<void> {
  const settings = '/wp-admin/options-permalink.php'
  const _wpnonce = found((await app.fetch(settings)).body, /name="_wpnonce" value="(\w+)"/)
  const structure = '/%year%/%postname%/'
  await app.post(settings, { _wpnonce, selection: 'custom', permalink_structure: structure })
  const fields = `-d 'title=Grüße aus Köln&content=First words&status=publish'`
  const post = await app.fetch('/wp-json/wp/v2/posts', `${await restNonce(app)} ${fields}`)
  t.equal(post.status, 201, 'the REST API creates a post')
  const path = found(JSON.parse(post.body).link, /^https:\/\/[^/]+(\/\d{4}\/gruse-aus-koln\/)$/)
  t.match(await app.fetch(path), { status: 200, body: /First words/ }, 'permalink')
  t.equal((await app.fetch(path.slice(0, -1), '-L')).url, `${app.url}${path}`, 'canonical URL')
  t.match(await app.fetch('/?s=words'), { status: 200, body: /Grüße aus Köln/ }, 'search')
  t.match(await app.fetch('/no/such/page/'), { status: 404, body: /Notes of Ann/ }, 'its own 404')

  const created = await app.fetch(
    '/wp-json/wp/v2/users/me/application-passwords',
    `${await restNonce(app)} -d name=test`,
  )
  const { password } = JSON.parse(created.body)
  const me = await app.run(`curl -sSf -u 'ann:${password}' ${app.url}/wp-json/wp/v2/users/me`)
  t.equal(JSON.parse(me).name, 'ann', 'Authorization reaches PHP')
}

/** @returns the path of the upload */
async function uploadPicture(t: Test, app: Deployment): Promise<string> {
  await app.run(`php -r 'imagepng(imagecreatetruecolor(40, 40), ".picture.png");'`)
  // Larger than nginx's default limit, and with code behind the picture.
  app.write('.tail', Buffer.concat([Buffer.from(`${SCRIPT} exit; ?>`), randomBytes(3 * 2 ** 20)]))
  await app.run('cat .tail >>.picture.png')
  const form = `${await restNonce(app)} -F 'file=@.picture.png;filename=picture.png'`
  const media = await app.fetch('/wp-json/wp/v2/media', form)
  t.equal(media.status, 201, 'upload')
  const { pathname } = new URL(JSON.parse(media.body).source_url)
  t.equal((await app.fetch(pathname)).headers['content-type'], 'image/png')
  await t.resolves(app.run('cmp .body .picture.png'), 'the picture comes back unchanged')
  return pathname
}

/** WordPress refuses such uploads, but faulty plugins store them. */
async function refuseScripts(t: Test, app: Deployment, picture: string): Promise<void> {
  const folder = '/wp-content/uploads'
  for (const name of ['a.php', 'b.PHP', 'c.phtml', 'index.php'])
    app.write(`${folder}/${name}`, SCRIPT)
  const paths = [
    ...['a.php', 'a.php/x', 'a.php/x.css', 'a%2ephp', 'b.PHP', 'c.phtml', ''].map(
      name => `${folder}/${name}`,
    ),
    `/wp-admin/..${folder}/a.php`,
    `/wp-content/plugins/..%2fuploads/a.php`,
    `${picture}/x.php`,
  ]
  for (const path of paths) {
    const { status, body } = await app.fetch(path)
    t.notMatch(body, /has run|<\?php/, `${path} (${status}) neither runs nor shows its source`)
  }
  t.notMatch((await app.fetch('/wp-config.php')).body, DATABASE.password)
  app.write('wp-content/plugins/control.php', SCRIPT)
  t.equal((await app.fetch('/wp-content/plugins/control.php')).body, 'has run', 'a plugin does')
}

/** @returns the option of curl that lets the session use the REST API */
async function restNonce(app: Deployment): Promise<string> {
  const { body } = await app.fetch('/wp-admin/admin-ajax.php?action=rest-nonce')
  return `-H 'X-WP-Nonce: ${found(body, /^(\w{10})$/)}'`
}
