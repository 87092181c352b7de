// tier: long

/** The shipped DNS hook against Knot, with each of acme.sh and lexicon that is in the PATH, and a wildcard from pebble. */
import { execFile } from 'node:child_process'
import { createHmac } from 'node:crypto'
import { once } from 'node:events'
import { chmodSync, copyFileSync, existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import t from 'tap'
import { ROOT } from '../../../../scripts/lib/layout.ts'
import { commandLine, processIds } from '../../../../scripts/lib/processes.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { startCluster, temporaryDirectory } from '../../whole-cluster/harness.ts'
import { startKnot, valuesAt } from './knot.ts'
import { HAS_PEBBLE, startPebble } from './pebble.ts'
import { listed, succeed } from './sites.ts'

t.setTimeout(600_000)

const HOOK = join(ROOT, 'agent/dist/dns-hook.js')
const NAME = '_acme-challenge.shop.example.'
const { PATH = '' } = process.env
const find = (name: string): string | undefined =>
  [...PATH.split(':'), '/usr/sbin'].map(folder => join(folder, name)).find(existsSync)

const folder = temporaryDirectory(t)
const file = join(folder, 'dns-hook.env')
const scratch = join(folder, 'tmp')
mkdirSync(scratch)
// For the agent too.
Object.assign(process.env, { DNS_HOOK_FILE: file })

/** @returns its stderr; empty if it succeeds */
function hook(...args: readonly string[]): Promise<string> {
  const env = { PATH, DNS_HOOK_FILE: file, TMPDIR: scratch, HOME: '/nonexistent' }
  return new Promise(resolve =>
    execFile(HOOK, args, { env }, (error, _stdout, stderr) =>
      resolve(error === null ? '' : stderr || error.message),
    ),
  )
}

const save = (content: string) => writeFileSync(file, content, { mode: 0o600 })

t.test('mistakes in the arguments and the file are named, without their text', async t => {
  t.match(await hook('present', NAME, 'a'), /dns-hook.env is missing/)
  t.match(await hook('present', 'a;b.example', 'a'), /^usage/)
  for (const [content, problem] of [
    ['KEY=secret', /DNS_HOOK_PROVIDER must name/],
    ['# a note\nsecret', /line 2 is not NAME=value/],
    ['KEY="secret', /line 1 is not NAME=value/],
    ['KEY=secret # mine', /line 1: put a comment/],
    ['DNS_HOOK_PROVIDR=secret', /DNS_HOOK_PROVIDR is not a known setting/],
    ['DNS_HOOK_PROVIDER=a\nDNS_HOOK_WAIT=451', /from 1 to 450/],
    ['DNS_HOOK_PROVIDER=a\nDNS_HOOK_RESOLVER=secret', /must be an IP address/],
  ] as const) {
    save(content)
    const said = await hook('present', NAME, 'a')
    t.match(said, problem)
    t.notMatch(said, 'secret')
  }
  chmodSync(file, 0o640)
  t.match(await hook('present', NAME, 'a'), /run chmod 600/)
  chmodSync(file, 0o600)
})

const [knotd, acmeSh, lexicon] = ['knotd', 'acme.sh', 'lexicon'].map(find)
const isRoot = process.getuid?.() === 0
if (knotd === undefined || !isRoot || (acmeSh ?? lexicon) === undefined) {
  t.test('with Knot', { skip: 'needs root, knotd, and acme.sh or lexicon' }, async () => {})
} else {
  const knot = await startKnot(t, knotd)
  const { primary, secondary } = knot
  const linesOf = {
    'acme.sh': (secret: string) =>
      `DNS_HOOK_PROVIDER=dns_knot\nKNOT_SERVER=${primary}\nexport KNOT_KEY="hmac-sha256:acme ${secret}"`,
    lexicon: (secret: string) =>
      `DNS_HOOK_PROVIDER=ddns\nLEXICON_DDNS_DDNS_SERVER = ${primary}\nLEXICON_DDNS_AUTH_TOKEN='hmac-sha256:acme:${secret}'`,
  }
  /** As an editor on Windows saves it. */
  const use = (lines: string, wait = 120) =>
    save(
      `\ufeff${lines}\nDNS_HOOK_RESOLVER=${primary}\nDNS_HOOK_WAIT=${wait}\n`.replaceAll(
        '\n',
        '\r\n',
      ),
    )
  /** Lets the secondary follow until `work` ends. */
  const transferring = async <Result>(work: Promise<Result>): Promise<Result> => {
    let isDone = false
    const ended = work.finally(() => {
      isDone = true
    })
    await until(
      'the work has ended',
      async () => (await knot.transfer()) !== null && isDone,
      300_000,
    )
    return ended
  }
  const tools = (['acme.sh', 'lexicon'] as const).filter(find)

  for (const tool of tools) {
    t.test(`${tool}: two values, repeated calls, and a secondary that lags`, async t => {
      use(linesOf[tool](knot.secret), 1)
      t.match(await hook('present', NAME, '-one'), /after 1 s, ns2.shop.example still lacks/)
      use(linesOf[tool](knot.secret))
      const calls = Promise.all(['-one', 'two_'].map(value => hook('present', NAME, value)))
      t.strictSame(await transferring(calls), ['', ''])
      t.strictSame(await valuesAt(secondary, NAME), ['-one', 'two_'])
      for (const _ of [1, 2]) t.equal(await hook('cleanup', NAME, '-one'), '')
      t.strictSame(await valuesAt(primary, NAME), ['two_'], 'the other value stays')
      t.equal(await hook('cleanup', NAME, 'two_'), '')
      await knot.transfer()
    })

    t.test(`${tool}: a wrong key, a wrong provider, and a zone that refuses`, async t => {
      const wrong = `${'wrongKey'.repeat(5)}AAA=`
      use(linesOf[tool](wrong))
      const said = await hook('present', NAME, 'a')
      t.match(said, /^(acme.sh dns_knot|lexicon ddns): .*(TSIG|BADSIG|signature)/i)
      t.notMatch(said, 'wrongKey')
      t.ok(said.length <= 300, 'the agent keeps all of it')
      use(linesOf[tool](wrong).replace(/\n/, 'x\n'))
      t.match(await hook('present', NAME, 'a'), /no provider dns_knotx|invalid choice: 'ddnsx'/)
      use(linesOf[tool](knot.secret), 1)
      t.match(
        await hook('present', '_acme-challenge.locked.example', 'a'),
        /may change this zone|tsig|BADKEY|NOTAUTH/i,
      )
      t.strictSame(readdirSync(scratch), [], 'no files are left')
    })
  }

  const [tool = 'lexicon'] = tools

  t.test("it follows a CNAME, but not a wildcard's", async t => {
    use(linesOf[tool](knot.secret))
    for (const [host, at] of [
      ['alias', 'proof.other.example'],
      ['cdn', '_acme-challenge.cdn.shop.example'],
    ] as const) {
      t.equal(
        await transferring(hook('present', `_acme-challenge.${host}.shop.example.`, host)),
        '',
      )
      t.strictSame(await valuesAt(secondary, at), [host])
    }
    t.strictSame(await valuesAt(primary, 'edge.other.example'), [])
    t.match(await hook('present', '_acme-challenge.unknown.example.', 'a'), /DNS_HOOK_RESOLVER/)
  })

  const skip = acmeSh === undefined && 'acme.sh is not installed'
  t.test(
    "acme.sh's requests are whole, and their credentials are in no command line",
    { skip },
    async t => {
      const token = 's3cret/t0ken+'
      const body = '{"a": "b\\\\c\\n"}\n\t%s'
      const seen: object[] = []
      const provider = createServer(async (request, response) => {
        const lines = processIds().map(commandLine)
        const { method, url, headers } = request
        const leaks = lines.filter(line => line.includes('s3cret')).length
        seen.push({
          method,
          url,
          key: headers['x-key'],
          mac: headers['x-mac'],
          body: await text(request),
          leaks,
        })
        response.end(`unknown key ${token} in ${url}`)
      }).listen(0, '127.0.0.1')
      t.teardown(() => provider.close())
      await once(provider, 'listening')
      const copy = join(folder, 'acme')
      mkdirSync(join(copy, 'dnsapi'), { recursive: true })
      copyFileSync(String(acmeSh), join(copy, 'acme.sh'))
      // Programs that end too quickly to be seen write their arguments down.
      for (const name of ['sed', 'openssl']) {
        const script = `#!/bin/sh\necho "$*" >>${copy}/arguments\nexec ${find(name)} "$@"\n`
        writeFileSync(join(copy, name), script, { mode: 0o755 })
      }
      writeFileSync(
        join(copy, 'dnsapi/dns_mock.sh'),
        `dns_mock_add() {
        _saveaccountconf_mutable TOKEN old; _saveaccountconf_mutable TOKEN "$TOKEN"
        _H1="X-Key: $(_readaccountconf_mutable TOKEN)"
        _H2="X-Mac: $(printf text | _hmac sha256 ${Buffer.from(token).toString('hex')} hex)"
        url="http://127.0.0.1:${(provider.address() as AddressInfo).port}/?key=$(printf %s "$TOKEN" | _url_encode upper-hex)"
        _post '${body}' "$url" '' PUT application/json >/dev/null
        _err "$(_get "$url")"
        grep -e s3cret -e hexkey ${copy}/arguments >&2
        return 1
      }`,
      )
      use(`DNS_HOOK_PROVIDER=dns_mock\nTOKEN=${token}\nPATH=${copy}:${PATH}`)
      t.equal(
        await hook('present', NAME, 'a'),
        'acme.sh dns_mock: unknown key <TOKEN> in /?key=<TOKEN>\n',
      )
      const mac = createHmac('sha256', token).update('text').digest('hex')
      const common = { url: `/?key=${encodeURIComponent(token)}`, key: token, mac, leaks: 0 }
      t.strictSame(seen, [
        { ...common, method: 'PUT', body },
        { ...common, method: 'GET', body: '' },
      ])
    },
  )

  t.test(
    'an agent gets a wildcard with it',
    { skip: !HAS_PEBBLE && 'pebble is not installed' },
    async t => {
      use(linesOf[tool](knot.secret))
      const { nodes, place } = await startCluster(t, { nodes: 1 }, () => ({
        certificates: { dns_hook: HOOK },
      }))
      const port = place.shape.basePort + 30
      const options = { port, httpPort: port - 10, isSlow: false, badNonces: 0 }
      const { directory, caFile, binding } = await startPebble(t, folder, {
        ...options,
        nameServer: `${secondary}:53`,
      })
      const authority = [
        '--directory',
        directory,
        '--directory-ca',
        caFile,
        '--agree-tos',
        ...binding,
      ]
      const order = succeed(nodes, 'cert', 'issue', 'shop.example', '*.shop.example', ...authority)
      const isIssued = async () => Boolean((await listed(nodes, 'shop.example'))?.serial)
      await transferring(order.then(() => until('it is issued', isIssued, 120_000)))
      t.match(await listed(nodes, 'shop.example'), { names: ['shop.example', '*.shop.example'] })
      await until(
        'the records are deleted',
        async () => (await valuesAt(primary, NAME)).length === 0,
        60_000,
      )
    },
  )

  t.test('a name server that is down does not stop it', async t => {
    await knot.stopSecondary()
    use(linesOf[tool](knot.secret))
    t.equal(await hook('present', NAME, 'alone'), '')
  })
}
