// tier: rest

import {
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import t, { type Test } from 'tap'
import type { ReloadResult } from '../../../src/nginx/nginx-control.ts'
import {
  type ConfigKeys,
  ConfigSync,
  CRASH_POINTS,
  type CrashPoint,
  type NginxProcess,
} from '../../../src/sites/config-sync/companion/config-sync.ts'
import type { CheckResult } from '../../../src/sites/config-sync/companion/release-nginx.ts'
import { ReleaseStore } from '../../../src/sites/config-sync/companion/release-store.ts'
import { UpstreamAddresses } from '../../../src/sites/config-sync/companion/upstream-addresses.ts'

const LINK = 'raft-structure'

/** Reads the active release when it starts and when it is reloaded, as nginx does. */
class FakeNginx implements NginxProcess {
  readonly checked: string[] = []
  readonly #link: string
  /** `http.d/a.conf` in its running configuration; null: none */
  runs: string | null = null
  alive = true
  reloads = 0
  /** error in the operator's own files, with which every check fails */
  foreignError: string | null = null
  included = true
  /** another process uses its address */
  bindFails = false

  constructor(link: string) {
    this.#link = link
  }

  async check(directory: string): Promise<CheckResult> {
    this.checked.push(basename(directory))
    if (!this.included) return { kind: 'unincluded' }
    if (this.foreignError !== null) return { kind: 'refused', message: this.foreignError }
    const text = textIn(directory)
    if (!text?.includes('bad')) return { kind: 'passed', warning: null }
    return { kind: 'refused', message: `[emerg] unknown "bad" in ${directory}/http.d/a.conf:1\n` }
  }

  async reload(): Promise<ReloadResult> {
    if (!this.alive) return { kind: 'stopped' }
    this.reloads++
    if (this.bindFails) return { kind: 'refused', message: '[emerg] bind() failed' }
    this.start()
    return { kind: 'reloaded' }
  }

  signalReload(): void {
    if (this.alive && !this.bindFails) this.start()
  }

  masterPid(): number | null {
    return this.alive ? 1 : null
  }

  start(): void {
    this.alive = true
    this.runs = textIn(this.#link)
  }
}

function textIn(directory: string): string | null {
  try {
    return readFileSync(join(directory, 'http.d/a.conf'), 'utf8')
  } catch {
    return null
  }
}

class Crash extends Error {
  override readonly message = 'planned crash'
}

function setUp(t: Test) {
  const directory = mkdtempSync(join(tmpdir(), 'structure-'))
  t.teardown(() => rmSync(directory, { recursive: true, force: true }))
  const link = join(directory, LINK)
  const nginx = new FakeNginx(link)
  const dns = new Map<string, string[]>()
  const start = async (crashAt: CrashPoint | null = null) => {
    const configSync = new ConfigSync({
      prefix: () => 'nginx/',
      store: new ReleaseStore(join(directory, 'state'), link),
      addresses: new UpstreamAddresses(join(directory, 'addresses.json'), async name => {
        const found = dns.get(name)
        if (found === undefined) throw new Error('ENOTFOUND')
        return found
      }),
      nginx,
      linkName: LINK,
      now: () => 1,
      onCrashPoint: point => {
        if (point === crashAt) throw new Crash()
      },
      onChange: () => {},
    })
    await configSync.open()
    return configSync
  }
  return { directory, link, nginx, dns, start }
}

const keysAt = (index: number, text: string): ConfigKeys => ({
  index,
  rows: [{ key: 'nginx/http.d/a.conf', value: Buffer.from(text) }],
})

t.test('the first start creates an empty release, which the first keys replace', async t => {
  const { link, nginx, start } = setUp(t)
  const configSync = await start()
  t.match(readFileSync(join(link, 'http.conf'), 'utf8'), /include .*\/http\.d\/\*\.conf;/)
  t.match(configSync.report(), { state: 'starting', index: null })
  t.equal(nginx.reloads, 0)
  await configSync.apply(keysAt(7, 'one {{dir}}'))
  t.match(configSync.report(), { state: 'ok', index: 7, tried: 7, error: null })
  t.equal(nginx.runs, `one ${readlinkSync(link)}`)
  t.equal(statSync(join(link, 'http.d/a.conf')).mode & 0o777, 0o644)
})

t.test('unchanged files at another index need no reload, and neither does a restart', async t => {
  const { nginx, start } = setUp(t)
  const configSync = await start()
  await configSync.apply(keysAt(7, 'one'))
  await configSync.apply(keysAt(9, 'one'))
  t.match(configSync.report(), { state: 'ok', index: 9 })
  const second = await start()
  t.match(second.report(), { state: 'ok', index: 9 })
  await second.apply(keysAt(9, 'one'))
  t.equal(nginx.reloads, 1)
})

t.test(
  'a release that nginx refuses never becomes active, and the error names the key',
  async t => {
    const { link, nginx, start } = setUp(t)
    const configSync = await start()
    await configSync.apply(keysAt(7, 'one'))
    const before = readlinkSync(link)
    await configSync.apply(keysAt(8, 'bad'))
    t.match(configSync.report(), {
      state: 'rejected',
      index: 7,
      tried: 8,
      error: '[emerg] unknown "bad" in nginx/http.d/a.conf:1',
    })
    t.equal(readlinkSync(link), before)
    t.equal(nginx.reloads, 1)
    await configSync.apply({ index: 9, rows: [{ key: 'nginx/x', value: Buffer.from('') }] })
    t.match(configSync.report(), {
      state: 'rejected',
      index: 7,
      tried: 9,
      error: /none of the folders/,
    })
    await configSync.apply(keysAt(10, 'two'))
    t.match(configSync.report(), { state: 'ok', index: 10, error: null })
    t.equal(nginx.runs, 'two')
  },
)

t.test(
  'if nginx’s own configuration is broken, the keys are not blamed and are tried again',
  async t => {
    const { nginx, start } = setUp(t)
    const configSync = await start()
    await configSync.apply(keysAt(7, 'one'))
    nginx.foreignError = '[emerg] error in nginx.conf'
    await configSync.apply(keysAt(8, 'two'))
    t.match(configSync.report(), {
      state: 'blocked',
      index: 7,
      tried: 8,
      error: /without this change/,
    })
    t.ok(configSync.shouldRetry)
    nginx.foreignError = null
    await configSync.apply(keysAt(8, 'two'))
    t.match(configSync.report(), { state: 'ok', index: 8 })
  },
)

t.test('if nginx.conf does not include the release, the sync is blocked', async t => {
  const { nginx, start } = setUp(t)
  nginx.included = false
  const configSync = await start()
  await configSync.apply(keysAt(7, 'one'))
  t.match(configSync.report(), {
    state: 'blocked',
    index: null,
    error: /raft-structure\/http\.conf/,
  })
  const second = await start()
  t.match(second.report(), { state: 'starting', index: null })
})

t.test('after a failed reload the previous release is active again', async t => {
  const { link, nginx, start } = setUp(t)
  const configSync = await start()
  await configSync.apply(keysAt(7, 'one'))
  nginx.bindFails = true
  await configSync.apply(keysAt(8, 'two'))
  t.match(configSync.report(), { state: 'rejected', index: 7, tried: 8, error: /bind/ })
  t.equal(textIn(link), 'one', 'an nginx that is started now uses it too')
  nginx.bindFails = false
  await configSync.apply(keysAt(8, 'two'))
  t.match(configSync.report(), { state: 'ok', index: 8 })
})

t.test('a stopped nginx uses the new release when it starts', async t => {
  const { nginx, start } = setUp(t)
  nginx.alive = false
  const configSync = await start()
  await configSync.apply(keysAt(7, 'one'))
  t.match(configSync.report(), { state: 'stopped', index: 7 })
  nginx.start()
  configSync.refreshNginxState()
  t.match(configSync.report(), { state: 'ok', index: 7, error: null })
  t.equal(nginx.runs, 'one')
})

t.test('an older index is refused unless the operator accepts it', async t => {
  const { nginx, start } = setUp(t)
  const configSync = await start()
  await configSync.apply(keysAt(7, 'one'))
  await configSync.apply(keysAt(3, 'old'))
  t.match(configSync.report(), { state: 'blocked', index: 7, error: /--accept-older/ })
  t.equal(nginx.runs, 'one')
  configSync.acceptOlderIndex()
  await configSync.apply(keysAt(3, 'old'))
  t.match(configSync.report(), { state: 'ok', index: 3 })
})

for (const point of CRASH_POINTS) {
  t.test(
    `a crash at ${point} leaves a tested release active, and the next start completes the switch`,
    async t => {
      const { link, nginx, start } = setUp(t)
      const first = await start()
      await first.apply(keysAt(7, 'one'))
      nginx.bindFails = point === 'returned'
      const second = await start(point)
      await t.rejects(second.apply(keysAt(8, 'two')), /planned crash/)
      t.ok(['one', 'two'].includes(textIn(link) ?? ''), 'a complete, tested release')
      nginx.bindFails = false
      // The running nginx and one that is started now use the same release.
      const third = await start()
      t.equal(nginx.runs, textIn(link))
      t.match(third.report(), { state: 'ok', index: textIn(link) === 'one' ? 7 : 8 })
      await third.apply(keysAt(8, 'two'))
      t.match(third.report(), { state: 'ok', index: 8 })
      t.equal(nginx.runs, 'two')
      await third.apply(keysAt(9, 'bad'))
      t.equal(textIn(link), 'two')
    },
  )
}

t.test('files of an interrupted write and old releases are removed', async t => {
  const { directory, link, start } = setUp(t)
  const configSync = await start()
  const releases = join(directory, 'state/releases')
  symlinkSync('/nowhere', `${link}.new-1234`)
  symlinkSync('/nowhere', join(releases, '.new-1234'))
  for (let index = 1; index <= 20; index++) await configSync.apply(keysAt(index, `text ${index}`))
  t.equal(readdirSync(releases).filter(name => !name.startsWith('.')).length, 6)
  const again = await start()
  t.strictSame(readdirSync(directory).sort(), [LINK, 'state'])
  t.equal(readdirSync(releases).length, 6)
  t.match(again.report(), { state: 'ok', index: 20 })
})

t.test('a file in the place of the link is not replaced', async t => {
  const { link, start } = setUp(t)
  writeFileSync(link, 'mine')
  await t.rejects(start(), /is not a symbolic link/)
  t.equal(readFileSync(link, 'utf8'), 'mine')
})

t.test('an upstream whose name is gone from DNS keeps its addresses', async t => {
  const { link, dns, start } = setUp(t)
  dns.set('app.internal', ['10.0.0.2', 'fd00::1', '10.0.0.1'])
  const servers =
    '["app.internal:80", {"server": "new.internal", "weight": 2}, "10.0.0.9", "unix:/s"]'
  const rows = [{ key: 'nginx/upstreams/app', value: Buffer.from(servers) }]
  const upstream = () => readFileSync(join(link, 'upstreams/app.conf'), 'utf8')
  const first = await start()
  await first.apply({ index: 1, rows })
  const others = '    server 10.0.0.9;\n    server unix:/s;\n}\n'
  const known = ['10.0.0.1', '10.0.0.2', '[fd00::1]']
    .map(address => `    server ${address}:80; # app.internal\n`)
    .join('')
  const missing = '    server 127.0.0.1:9 down; # new.internal has no address\n'
  t.equal(upstream(), `upstream app {\n${known}${missing}${others}`)
  t.match(first.report(), { state: 'ok', warning: 'no address found for new.internal' })

  dns.clear()
  dns.set('new.internal', ['10.0.0.3'])
  const second = await start()
  t.notOk(second.shouldRetry)
  await second.apply({ index: 2, rows })
  t.equal(
    upstream(),
    `upstream app {\n${known}    server 10.0.0.3 weight=2; # new.internal\n${others}`,
  )
  t.match(second.report(), { state: 'ok', warning: 'no address found for app.internal' })
  t.ok(second.shouldRetry, 'addresses are looked up again')
  dns.set('app.internal', ['10.0.0.1', '10.0.0.2', 'fd00::1'])
  await second.apply({ index: 2, rows })
  t.match(second.report(), { state: 'ok', warning: null })
})
