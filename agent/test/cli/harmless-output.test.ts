// tier: rest

/** No command sends foreign control characters to a terminal or a pipe, and data for programs keep their meaning. */
import { execFileSync, spawnSync } from 'node:child_process'
import { closeSync, openSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import t from 'tap'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { formatTable } from '../../src/cli/context.ts'
import { harmless } from '../../src/lib/pure/harmless.ts'
import { shellQuoted } from '../../src/lib/pure/shell-word.ts'
import { runProgram } from '../../src/main/cli/short-programs.ts'
import { realAgent } from '../server/http/real-agent.ts'

t.setTimeout(300_000)

const CONTROLS = '\x1b[2J\x9b2J\r\b\x07\x7f\x85\u202e\u2066\u200f\u2028'
const EVIL = `a${CONTROLS}\nFORGED \\u0041 'b' %s`
/** All that passes the fields which refuse control characters. */
const REVERSED = 'a\u202eb\u2028c'
const UNSAFE = /(?![\n\t])[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]|^FORGED/mu
const SITE = 'shop.example'

const { base } = await realAgent(t)
const folder = t.testdir({ pushed: { files: { one: EVIL } } })

/** Starts as the installed program does, which has a shorter way for the frequent commands. */
async function cli(args: readonly string[], { isTTY = false, fd = -1 } = {}) {
  const chunks = { stdout: [] as Buffer[], stderr: [] as Buffer[] }
  const streamTo = (list: Buffer[]) => ({
    isTTY,
    write: (chunk: string | Uint8Array) => list.push(Buffer.from(chunk)),
  })
  const code = await runProgram(
    ['-e', base, ...args],
    {
      env: {},
      stdin: Readable.from([]),
      stdout: fd < 0 ? streamTo(chunks.stdout) : { ...streamTo(chunks.stdout), fd },
      stderr: streamTo(chunks.stderr),
      interrupt: () => new AbortController().signal,
    },
    { version: '1.2.3', startAgent: async () => {}, startRelay: async () => {} },
  )
  const text = (list: Buffer[]) => Buffer.concat(list).toString()
  return { code, stdout: text(chunks.stdout), stderr: text(chunks.stderr) }
}

const setSite = (body: string) => [
  'site',
  'set',
  `http://${SITE}`,
  '--respond',
  '200',
  '--body',
  body,
]
const storedBody = async () =>
  JSON.stringify(JSON.parse((await cli(['site', 'show', SITE, '--json'])).stdout).spec)

t.test('every output escapes foreign text', async t => {
  const changes = [
    setSite(`first${EVIL}`),
    setSite(EVIL),
    ['kv', 'set', EVIL, EVIL],
    ['kv', 'set', `nginx/files/${EVIL}`, EVIL],
    ['config-sync', 'push', join(folder, 'pushed'), '-m', EVIL, '--author', `a\x1b${REVERSED}`],
    ['acl', 'add', '--name', REVERSED, '--role', 'monitor'],
    ['deny', 'add', '192.0.2.1', '--reason', REVERSED],
  ]
  for (const args of changes) {
    const { code, stdout, stderr } = await cli(args)
    // A site is stored, but is not active without an nginx.
    t.equal(code, args[0] === 'site' ? 3 : 0, `${args[0]} ${args[1]}`, { stderr })
    t.notMatch(stdout + stderr, UNSAFE)
  }

  const reads = [
    ...[
      `site show ${SITE}`,
      'kv list',
      'kv remove a --recurse --preview',
      'diff 2',
      'undo 2 --preview',
      'config-sync log',
      'config-sync diff',
      'config-sync rollback 1 --preview',
      `config-sync pull ${folder}/pulled --preview`,
      `site remove ${SITE} --preview`,
      'acl list',
      'deny list',
      'rules show deny 192.0.2.1',
      'export',
    ].map(line => line.split(' ')),
    [...setSite(`next${EVIL}`), '--preview'],
    ['kv', 'get', `missing${EVIL}`],
    ['site', 'show', CONTROLS],
    ['site', `--${CONTROLS}`],
  ]
  for (const args of [...reads, ['log'], ['site', 'list'], ['status']]) {
    for (const mode of ['pipe', 'terminal', 'json']) {
      const flags = mode === 'json' ? ['--json'] : []
      const { stdout, stderr } = await cli([...flags, ...args], { isTTY: mode === 'terminal' })
      // A line separator in a name would end the report of this test.
      const name = `${harmless(args.slice(0, 2).join(' '))} to ${mode}`
      t.notMatch(stdout + stderr, UNSAFE, name)
      if (mode === 'pipe' && reads.slice(0, 7).includes(args))
        t.match(stdout, /\\u001b|\\0033/, name)
    }
  }
})

t.test('data for programs are exact', async t => {
  t.equal((await cli(['kv', 'get', EVIL])).stdout, EVIL)
  t.notMatch((await cli(['kv', 'get', EVIL], { isTTY: true })).stdout, '\x1b')
  t.strictSame(JSON.parse((await cli(['kv', 'list', 'a', '--json'])).stdout), [EVIL])
  t.match((await cli(['kv', 'list', 'a'])).stderr, '--json has the exact names')
  await cli(['kv', 'set', 'tab\tkey', '1'])
  t.strictSame(await cli(['kv', 'list', 'tab']), { code: 0, stdout: 'tab\tkey\n', stderr: '' })

  const file = join(folder, 'exported')
  for (const body of [EVIL, REVERSED, `one\n${REVERSED}\n`, 'a\r\nb\x7f']) {
    await cli(setSite(body))
    const before = await storedBody()
    t.match(before, JSON.stringify(body))
    for (const flags of [[], ['--json']]) {
      writeFileSync(file, (await cli(['export', ...flags])).stdout)
      await cli(setSite('other'))
      const { stderr } = await cli(['apply', file])
      t.equal(await storedBody(), before, `export ${flags}`, { stderr })
    }
  }
})

t.test("nginx's configuration is exact in a file only", async t => {
  await cli(setSite('a\x1bb'))
  const args = ['site', 'show', SITE, '--nginx']
  t.match(await cli(args), { stdout: 'a\\u001bb', stderr: 'Redirect the output to a file' })
  const fd = openSync(join(folder, 'site.conf'), 'w')
  t.teardown(() => closeSync(fd))
  t.match(await cli(args, { fd }), { stdout: 'a\x1bb', stderr: /^$/ })
})

t.test('a printed command gives the shell the exact words', async t => {
  for (const word of [EVIL, '-n\x1b1', 'a\nb\n\n', '\n', "it's", '\\c\t$HOME`id`']) {
    const quoted = shellQuoted(word)
    t.notMatch(quoted, UNSAFE)
    t.equal(execFileSync('sh', ['-c', `printf %s ${quoted}`], { encoding: 'utf8' }), word)
  }
})

t.test('a cell stays in its row and column', async t => {
  const rows = [
    ['a\nb', '1'],
    ['c\td', '2'],
  ]
  t.equal(formatTable(rows), 'a\\u000ab  1\nc d       2')
})

t.test('no command writes past the streams of its context', async t => {
  const pattern = String.raw`process\.std(out|err)|std(out|err).*= process$`
  const { stdout } = spawnSync('grep', ['-rlE', pattern, '.'], {
    cwd: join(ROOT, 'agent/src'),
    encoding: 'utf8',
  })
  t.strictSame(stdout.trim().split('\n').sort(), [
    // This prints only its own constants, or what is on this host. So do the others that have no comment.
    './lib/os/whole-output.ts',
    // No command: the agent passes on the stderr that a module's process would otherwise inherit.
    './machines/agent/processes/machine-process.ts',
    // This prints nothing: it masks secrets in what a module writes.
    './machines/process/secrets.ts',
    // These four make the streams of the context, or belong to the agent and the relay.
    './main/cli/program.ts',
    './main/cli/raft-nginx.ts',
    './main/process.ts',
    './main/relay.ts',
    './nginx/render-main.ts',
    // No command: `test()` prints an author's error in the author's own test.
    './sdk/machine/database/test-machine.ts',
    './sites/certificates/dns/hook-main.ts',
    './sites/certificates/dns/tools.ts',
  ])
})
