// tier: rest

/** A pushed /etc/nginx, with a real `nginx -T`. One folder plays both hosts. package/own-files.process.ts has real ones. */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import t from 'tap'
import { NGINX, temporaryFolder } from '../../../../njs/test/gateway/mock-cluster.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { findJsModule, findStreamModule, runNginx } from '../../../src/nginx/nginx-binary.ts'
import {
  STREAM_BLOCK_FILE,
  STREAM_BLOCK_LINE,
  STREAM_LINE_FILE,
  STREAM_LINE_TEXT,
  STREAM_SITES_FILE,
  STREAM_SITES_LINE,
} from '../../../src/nginx/sites-line.ts'
import { requireValidLayout } from '../../../src/sites/config-sync/cli/directory.ts'
import {
  readNginxFolder,
  readSharedFiles,
} from '../../../src/sites/config-sync/cli/nginx-folder.ts'
import type { ReleaseHistory } from '../../../src/sites/config-sync/companion/own-versions.ts'
import { LIMITS } from '../../../src/sites/config-sync/companion/release-files.ts'
import { ReleaseNginx } from '../../../src/sites/config-sync/companion/release-nginx.ts'
import { ReleaseStore } from '../../../src/sites/config-sync/companion/release-store.ts'
import { pathsOfWorkers } from '../../../src/sites/config-sync/companion/worker-keys.ts'
import type { Files } from '../../../src/sites/config-sync/revisions/files.ts'

const root = temporaryFolder(t)
const folder = join(root, 'etc/nginx')
const at = (name: string) => join(folder, name)
const put = (name: string, text: string): void => {
  mkdirSync(dirname(at(name)), { recursive: true })
  writeFileSync(at(name), text)
}
const read = (name: string) => (existsSync(at(name)) ? readFileSync(at(name), 'utf8') : null)
const TEMPORARY = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
  name => `${name}_temp_path ${root}/${name};`,
)
const DEFAULT = `server { listen unix:${root}/socket default_server; }`
const SHOP = `server { listen unix:${root}/socket default_server; root ${root}/www; auth_basic_user_file .htpasswd;
  include ${folder}/snippets/a.conf; include ${root}/etc/letsencrypt/options.conf; }`

function newHost(enabled: string): void {
  rmSync(join(root, 'etc'), { recursive: true, force: true })
  put('../raft-nginx/host.json', JSON.stringify({ nginx: NGINX }))
  put(
    'nginx.conf',
    `user www-data; pid ${root}/pid; error_log stderr; events {}
    http { access_log off; ${TEMPORARY.join(' ')} include conf.d/*.conf; include ${folder}/sites-enabled/*; }`,
  )
  put('conf.d/raft-structure.conf', 'include raft-structure/http*.conf;')
  put('sites-available/default', DEFAULT)
  mkdirSync(at('sites-enabled'))
  symlinkSync(at(`sites-available/${enabled}`), at(`sites-enabled/${enabled}`))
}

const work = join(root, 'companion')
const store = new ReleaseStore(work, join(root, 'link'))
const nginx = new ReleaseNginx({
  binary: NGINX,
  mainFile: at('nginx.conf'),
  prefix: null,
  pidFile: null,
  linkName: 'raft-structure',
  workDirectory: work,
})
store.open()

/** @returns nginx's objection, or `installed` */
async function arrive(files: Files, history?: ReleaseHistory): Promise<string> {
  const layout = requireValidLayout(files, '')
  const { directory } = store.write(layout.files, { index: 1, digest: layout.digest })
  const result = await nginx.check(directory, history)
  if (result.kind !== 'passed') return result.kind === 'refused' ? result.message : result.kind
  await nginx.install(directory, history)
  return 'installed'
}

newHost('shop')
put('sites-available/shop', SHOP)
put('sites-available/unused', '')
put('snippets/a.conf', '# one')
put('.htpasswd', 'ann:x')
put('../letsencrypt/options.conf', '')
put('../../www/index.html', '')
const { files, needs } = await readNginxFolder(folder, [])
const withSnippet = (text: string) =>
  new Map(files).set('etc/nginx/snippets/a.conf', Buffer.from(text))

t.test('a push has what nginx uses, and needs what is elsewhere', async t => {
  t.strictSame(
    [...files.keys()],
    [
      'etc/letsencrypt/options.conf',
      'etc/nginx/.htpasswd',
      'etc/nginx/nginx.conf',
      'etc/nginx/sites-available/shop',
      'etc/nginx/snippets/a.conf',
      'links/nginx/sites-enabled/default',
      'links/nginx/sites-enabled/shop',
    ],
  )
  t.strictSame(needs.get('etc/nginx/sites-available/shop'), [`${root}/www`])
  const again = await readNginxFolder(folder, ['etc/nginx/sites-available/unused'])
  t.ok(again.files.has('etc/nginx/sites-available/unused'), 'a disabled site keeps its file')
})

t.test(
  'another host tests the files before it installs them, and loses none of its own',
  async t => {
    newHost('default')
    put('snippets/a.conf', '# of this host')
    t.match(
      await arrive(withSnippet('wrong;')),
      `unknown directive "wrong" in ${at('snippets/a.conf')}:1`,
    )
    t.equal(read('sites-enabled/shop'), null)
    t.equal(await arrive(files), 'installed')
    const names = ['sites-enabled/shop', 'sites-enabled/default', 'snippets/a.conf']
    t.strictSame(names.map(read), [SHOP, null, '# one'])
    put('snippets/a.conf', '# edited here')
    t.match(
      await arrive(withSnippet('# two')),
      'a.conf was changed on this host and in the cluster',
    )
    put('snippets/a.conf', '# one')
    t.equal(await arrive(withSnippet('# two')), 'installed')
    t.equal(await arrive(new Map()), 'installed')
    t.strictSame(names.map(read), [null, DEFAULT, '# of this host'])
  },
)

t.test('no file gets more readers than it has', { skip: process.getuid?.() !== 0 }, async t => {
  newHost('shop')
  put('sites-available/shop', SHOP)
  put('../letsencrypt/options.conf', '')
  put('snippets/a.conf', '# in a closed folder')
  chmodSync(at('snippets'), 0o700)
  put('.htpasswd', 'ann:x')
  chownSync(at('.htpasswd'), 0, 4321)
  chmodSync(at('.htpasswd'), 0o640)
  const closed = (await readNginxFolder(folder, [])).files
  newHost('default')
  put('.htpasswd', 'ann:x')
  put('../letsencrypt/options.conf', '# a secret of this host')
  chmodSync(at('../letsencrypt/options.conf'), 0o600)
  const names = ['.htpasswd', 'snippets/a.conf', '../letsencrypt/options.conf']
  const modes = (paths: string[]) =>
    execFileSync('stat', ['-c', '%a %G', ...paths.map(at)], { encoding: 'utf8' })
  t.equal(await arrive(closed), 'installed')
  t.equal(modes(names), '640 www-data\n600 root\n644 root\n')
  t.equal(await arrive(new Map()), 'installed')
  t.equal(modes(names.slice(2)), '600 root\n', "the host's own file comes back as it was")
  const twice = new Map(closed).set('etc/nginx/.htpasswd', Buffer.from('a'))
  t.throws(() => requireValidLayout(twice, ''), { message: 'has the same path' })
})

t.test('a pattern needs the files that it matches elsewhere', async t => {
  newHost('shop')
  put('sites-available/shop', `include ${root}/apps/*/nginx.conf;`)
  put('../../apps/blog/nginx.conf', '')
  const { needs } = await readNginxFolder(folder, [])
  t.strictSame(needs.get('etc/nginx/sites-available/shop'), [`${root}/apps/blog/nginx.conf`])
})

t.test("a linked folder of certbot's is pushed as files, and certbot keeps its links", async t => {
  newHost('shop')
  put('sites-available/shop', `auth_basic_user_file ${folder}/ssl/cert.pem;`)
  put('../letsencrypt/archive/shop/cert1.pem', 'one')
  mkdirSync(at('../letsencrypt/live/shop'), { recursive: true })
  symlinkSync('../../archive/shop/cert1.pem', at('../letsencrypt/live/shop/cert.pem'))
  symlinkSync(at('../letsencrypt/live/shop'), at('ssl'))
  const pushed = (await readNginxFolder(folder, [])).files
  t.equal(await arrive(pushed), 'installed')
  t.equal(readlinkSync(at('ssl/cert.pem')), '../../archive/shop/cert1.pem')
  t.equal(await arrive(new Map()), 'installed')
  newHost('default')
  t.equal(await arrive(pushed), 'installed')
  t.equal(read('ssl/cert.pem'), 'one')
})

t.test('a rollback leaves what a real nginx ran, although it was edited for the push', async t => {
  newHost('default')
  rmSync(join(work, 'host-files.json'))
  rmSync(join(work, 'own-versions.json'))
  const first = (await readNginxFolder(folder, [])).files
  await arrive(first, { index: 1, revisions: [] })
  const master = spawn(NGINX, ['-c', at('nginx.conf'), '-g', 'daemon off;'], { stdio: 'ignore' })
  const watching = new AbortController()
  t.teardown(async () => {
    watching.abort()
    master.kill()
    await once(master, 'exit')
  })
  await until('nginx runs', () => nginx.workers().length > 0)
  nginx.watchFiles(watching.signal)

  put('conf.d/own.conf', '# ran')
  t.strictSame(await nginx.reload(), { kind: 'reloaded' })
  put('conf.d/own.conf', '# edited')
  put('conf.d/new.conf', '# new')
  await arrive((await readNginxFolder(folder, [])).files, { index: 2, revisions: [] })
  const revisions = [3, 2, 1].map(number => ({
    number,
    index: number,
    kind: number === 3 ? ('rollback' as const) : ('push' as const),
    restored: number === 3 ? 1 : null,
    changes: [],
  }))
  t.equal(await arrive(first, { index: 3, revisions }), 'installed')
  t.strictSame(['conf.d/own.conf', 'conf.d/new.conf'].map(read), ['# ran', null])
})

t.test('an excluded file is left out with its link and with what only it names', async t => {
  newHost('own')
  put('sites-available/own', 'auth_basic_user_file own.passwords;')
  put('own.passwords', '')
  put('conf.d/a.conf', 'include local/bind.conf;')
  put('local/bind.conf', '')
  const shared = (stored: Files, ...exclude: string[]) =>
    readSharedFiles(folder, stored, { exclude })
  const first = await shared(new Map(), 'sites-enabled/own', at('local/bind.conf'))
  const names = (local: string) => [
    'etc/nginx/conf.d/a.conf',
    'etc/nginx/nginx.conf',
    `excluded/nginx/${local}`,
    'excluded/nginx/sites-available/own',
    'excluded/nginx/sites-enabled/own',
    'links/nginx/sites-enabled/default',
  ]
  t.strictSame([...first.files.keys()].sort(), names('local/bind.conf'))
  t.strictSame([...new Set([...first.needs.values()].flat())].sort(), [root, at('local/bind.conf')])
  t.strictSame((await shared(first.files)).files, first.files, 'without the option')
  t.strictSame([...(await shared(first.files, 'local/')).files.keys()].sort(), names('local'))
  await t.rejects(shared(new Map(), 'conf.d/b.conf'), /there is no .*b.conf/)
  await t.rejects(shared(new Map(), 'conf.d/*'), /patterns are not expanded/)
  for (const outside of ['/etc/passwd', '.', '..'])
    await t.rejects(shared(new Map(), outside), /name a file or directory in/)
})

t.test('a file that is too large is needed and not pushed, unless it is stored', async t => {
  newHost('default')
  put('conf.d/a.conf', 'auth_basic_user_file large;')
  put('large', '')
  truncateSync(at('large'), LIMITS.fileBytes + 1)
  const { files, needs } = await readNginxFolder(folder, [])
  t.notOk(files.has('etc/nginx/large'))
  t.strictSame(needs.get('etc/nginx/conf.d/a.conf'), [at('large')])
  await t.rejects(readNginxFolder(folder, ['etc/nginx/large']), /the limit for one file/)
})

t.test('a key cannot name any other file', async t => {
  for (const name of [
    'etc/passwd',
    'etc/nginx/../passwd',
    'etc/nginx//a',
    'links/letsencrypt/a',
    'etc/nginx/conf.d/raft-nginx.conf',
    'etc/nginx/raft-compiled/sites.conf',
  ])
    t.throws(() => requireValidLayout(new Map([[name, Buffer.from('a')]]), ''), { message: name })
})

t.test("a variable for a backend's certificate does not open the server's own key", async t => {
  const text = `http { server { ssl_certificate own.crt; ssl_certificate_key own.key;
    proxy_ssl_certificate clients/$host.crt; proxy_ssl_certificate_key client.key; } }`
  const pushed = new Map(['own.key', 'client.key'].map(name => [at(name), null]))
  const paths = pathsOfWorkers(at('nginx.conf'), new Map([[at('nginx.conf'), text]]), pushed)
  t.strictSame([...paths], [at('client.key')])
})

t.test('scripts and chosen certificates work on another host, and our files stay', async t => {
  const ours = `modules-enabled/${STREAM_LINE_FILE}`
  const newHostWithScripts = (): void => {
    rmSync(work, { recursive: true })
    store.open()
    newHost('default')
    put(ours, STREAM_LINE_TEXT)
    const modules = `load_module ${findJsModule(NGINX)}; include modules-enabled/*.conf;`
    put('nginx.conf', modules + read('nginx.conf'))
  }
  newHostWithScripts()
  put('njs/main.js', `import a from 'lib/a.js'; import b from '${at('b.js')}'; export default {}`)
  for (const name of ['njs/lib/a.js', 'b.js', 'njs/unused.js']) put(name, 'export default {}')
  const keys = ['ssl/shop.key', 'ssl/other.key']
  for (const name of keys) put(name, '-----BEGIN PRIVATE KEY-----')
  put(
    'conf.d/a.conf',
    `js_path # scripts\n ${at('njs/')}; js_import main.js; map $ssl_server_name $name { default shop; }
    server { listen unix:${root}/tls ssl; ssl_certificate ssl/$name.key; ssl_certificate_key ssl/$name.key; }`,
  )
  const { files, needs } = await readNginxFolder(folder, ['etc/nginx/ssl/other.key'])
  t.strictSame(
    [...files.keys()].filter(name => /\.js$|\.key$|zzz/.test(name)),
    ['b.js', 'njs/lib/a.js', 'njs/main.js', ...keys.toSorted()].map(name => `etc/nginx/${name}`),
  )
  t.strictSame(needs.get('etc/nginx/conf.d/a.conf'), [])

  newHostWithScripts()
  const ofOlderPush = new Map([...files, [`etc/nginx/${ours}`, Buffer.from('# other')]])
  if (process.getuid?.() !== 0) return
  t.equal(await arrive(ofOlderPush), 'installed')
  const modes = execFileSync('stat', ['-c', '%a %G', ...keys.map(at)], { encoding: 'utf8' })
  t.equal(modes, '640 www-data\n600 root\n', 'workers read only the key that a variable chooses')
  t.equal(await arrive(files), 'installed')
  t.equal(read(ours), STREAM_LINE_TEXT)
})

t.test('a file that the workers cannot read is named', async t => {
  if (process.getuid?.() !== 0) return t.pass('not run', { skip: 'needs root' })
  newHost('default')
  put('conf.d/a.conf', 'auth_basic_user_file users;')
  put('users', 'ann:x')
  const faultsOf = async (name: string) => (await readNginxFolder(folder, [])).faults.get(name)
  t.equal(await faultsOf('etc/nginx/conf.d/a.conf'), undefined)
  chmodSync(at('users'), 0o600)
  for (const name of ['etc/nginx/conf.d/a.conf', 'etc-root/nginx/users'])
    t.match(`${await faultsOf(name)}`, /^only root can read \S+users, so requests that need "auth_/)
  put('nginx.conf', `${read('nginx.conf')}`.replace('www-data', 'root'))
  t.equal(await faultsOf('etc/nginx/conf.d/a.conf'), undefined)
})

t.test("a pushed stream block takes the place of the compiler's", async t => {
  const module = findStreamModule(NGINX, runNginx(NGINX, ['-V']).text)
  if (module === null) return t.pass('not run', { skip: 'nginx lacks the stream module' })
  rmSync(work, { recursive: true })
  store.open()
  newHost('default')
  const load = module.file ? `load_module ${module.file};` : ''
  put('nginx.conf', `${load} ${STREAM_BLOCK_LINE} ${read('nginx.conf')} include own.d/*.conf;`)
  const ours = `raft-compiled/${STREAM_BLOCK_FILE}`
  const compile = () => put(ours, `stream { ${STREAM_SITES_LINE} }`)
  put(`raft-compiled/${STREAM_SITES_FILE}`, '')
  compile()
  const { files } = await readNginxFolder(folder, [])
  const withBlock = (text: string) =>
    new Map(files).set('etc/nginx/own.d/a.conf', Buffer.from(`stream { ${text} }`))

  t.match(await arrive(withBlock('')), /own.d\/a.conf would end all TCP and UDP sites. Add this/)
  const steps = [
    { pushed: withBlock(STREAM_SITES_LINE), hasBlock: true, follow: () => rmSync(at(ours)) },
    { pushed: files, hasBlock: false, follow: compile },
  ]
  for (const [index, { pushed, hasBlock, follow }] of steps.entries()) {
    const result = arrive(pushed, { index, revisions: [] })
    const events: string[] = []
    void result.then(text => events.push(text))
    await until('the files are installed', () => existsSync(at('own.d/a.conf')) === hasBlock)
    events.push('compiled')
    follow()
    await result
    t.strictSame(events, ['compiled', 'installed'], 'the reload waits for the compiler')
  }
})
