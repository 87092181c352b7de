/**
 * Every command of the README, of the examples that need no download, of the guide's pages for the demo, and of what `scripts/run` prints. They run exactly as
 * printed: in a clone, on the demo's ports, with the installed nginx.
 */

import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, realpathSync, rmSync, statSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { down } from '../../../scripts/lib/operations.ts'
import { portTakenBy } from '../../../scripts/lib/ports.ts'
import { serverEnvironment } from '../../../scripts/lib/processes.ts'
import { poll, until } from '../../../scripts/lib/until.ts'
import { VERSION } from '../../src/lib/os/package-files.ts'
import { commandsIn, type PageCommand } from '../docs/page-commands.ts'
import {
  differenceOf,
  followCommands,
  followPage,
  guidePages,
  type Ran,
  type Shell,
} from '../docs/reader.ts'
import { visitSeats } from '../docs/seats-page.ts'
import { longTest } from '../tier.ts'
import { BROWSER } from '../ui/browser.ts'
import { cloneInto } from './clone.ts'

const timeout = 900_000
const RUN_MS = 240_000
const DAY_MS = 86_400_000
const BEFORE_MIDNIGHT_MS = 60_000
/** The first port and the directory of each cluster that the pages start. */
const CLUSTERS = [
  { port: 8100, directory: '.cluster' },
  { port: 7100, directory: 'build/redirect' },
]

t.setTimeout(timeout)

// As root, `scripts/test` gives each test a network of its own. Otherwise these ports may be those of the user's demo.
for (const { port } of CLUSTERS) {
  if ((await portTakenBy(port)) === null) continue
  t.plan(0, `the port ${port} is in use`)
  process.exit()
}

const clone = realpathSync(mkdtempSync(join(tmpdir(), 'clone-')))
cloneInto(clone)
const env = {
  ...serverEnvironment(),
  NGINX_PROGRAM: undefined,
  npm_config_cache: join(clone, '.npm'),
}
let demo: Demo | null = null

t.teardown(async () => {
  await demo?.stop()
  for (const { directory } of CLUSTERS) await down(join(clone, directory))
  rmSync(clone, { recursive: true })
})

const shell: Shell = async ({ text, comment }) => {
  // The first is what runs this test. guide.test.ts compares the commands for hosts with those of guide-hosts.process.ts.
  if (text === './scripts/test' || comment.startsWith('on ')) return []
  if (text.includes('X-Api-Key')) await avoidMidnight()
  if (text !== './scripts/run') return [await type(text)]
  await demo?.stop()
  demo = await startDemo(text)
  return [demo]
}

t.test('the README', { timeout }, t => followPage(t, 'README.md', shell))

t.test('what scripts/run prints', { timeout }, async t => {
  const lines = demo?.output.match(/(?<=^ {2})(?:curl |scripts\/).*/gm) ?? []
  t.equal(lines.length, 10)
  await followCommands(t, commandsIn(`\`\`\`sh\n${lines.join('\n')}\n\`\`\``), shell)
})

for (const name of ['seats', 'jobs'])
  t.test(`the example ${name}`, { timeout }, t => followExample(t, name))

for (const name of ['apikeys', 'links', 'webhooks'])
  longTest(`the example ${name}`, t => followExample(t, name), { timeout })

longTest("the seats' page", t => visitSeats(t, BROWSER ?? ''), {
  timeout,
  skip: !BROWSER && 'chromium is not installed',
})

longTest(
  'no way to start the command rebuilds it',
  async t => {
    const builtAt = (): number => statSync(join(clone, 'agent/dist/main.js')).mtimeMs
    const before = builtAt()
    mkdirSync(join(clone, 'some bin'))
    symlinkSync('../scripts/raft-nginx', join(clone, 'some bin/link'))
    for (const command of [
      'scripts/raft-nginx',
      'cd scripts && ./raft-nginx',
      `cd / && '${clone}/some bin/link'`,
      `cd / && PATH='${clone}/some bin':$PATH link`,
      'npx raft-nginx',
    ]) {
      const { isSuccess, output } = await type(`${command} --version`)
      t.strictSame([isSuccess, output.split('\n')[0], builtAt()], [true, VERSION, before], command)
    }
    t.match(await type('scripts/raft-nginx kv get "no such key" || echo status $?'), {
      output: 'status 1',
    })
  },
  { timeout },
)

longTest(
  'the guide',
  async t => {
    for (const page of guidePages('demo')) {
      if (t.passing()) await t.test(page, { timeout }, t => follow(t, page))
    }
  },
  { timeout },
)

t.test('the command says what to do in a clone that is not built', { timeout }, async t => {
  await demo?.stop()
  rmSync(join(clone, 'agent/dist'), { recursive: true })
  t.strictSame(await type('scripts/raft-nginx status'), {
    isSuccess: false,
    output: `\nraft-nginx: this checkout is not built. Run ${clone}/scripts/setup.sh first\n`,
  })
})

/** The quotas of the example apikeys begin anew at midnight UTC, which must not fall between its requests. */
function avoidMidnight(): Promise<void> {
  const hasTime = () => DAY_MS - (Date.now() % DAY_MS) > BEFORE_MIDNIGHT_MS
  return until('midnight is over', hasTime, 2 * BEFORE_MIDNIGHT_MS)
}

function followExample(t: Test, name: string): Promise<void> {
  return follow(t, `agent/examples/${name}/README.md`)
}

function follow(t: Test, page: string): Promise<void> {
  return followPage(t, page, async command =>
    command.comment === 'until Ctrl-C' ? [await keepRunning(t, command)] : shell(command),
  )
}

interface Demo extends Ran {
  /** Presses Ctrl-C. */
  stop(): Promise<void>
}

async function startDemo(program: string): Promise<Demo> {
  const child = spawn(program, { cwd: clone, env })
  let output = ''
  for (const stream of [child.stdout, child.stderr]) stream.on('data', text => (output += text))
  const isReady = (): boolean => output.includes('Press Ctrl-C')
  await poll(() => isReady() || child.exitCode !== null, RUN_MS)
  const stop = async (): Promise<void> => {
    if (child.kill('SIGINT')) await once(child, 'exit')
  }
  return { isSuccess: isReady(), output, stop }
}

/** Returns once the command has printed what the page shows. It runs until the end of this test. */
async function keepRunning(t: Test, command: PageCommand): Promise<Ran> {
  const child = spawn('bash', ['-c', command.text], { cwd: clone, env, detached: true })
  const closed = once(child, 'close')
  t.teardown(async () => {
    if (child.pid && child.exitCode === null) process.kill(-child.pid, 'SIGINT')
    await closed
  })
  let output = ''
  for (const stream of [child.stdout, child.stderr]) stream.on('data', text => (output += text))
  const ran = (): Ran => ({ isSuccess: child.exitCode === null, output })
  await poll(() => child.exitCode !== null || differenceOf(command, ran()) === null, RUN_MS)
  return ran()
}

function type(command: string): Promise<Ran> {
  return new Promise(resolve => {
    execFile(
      'bash',
      ['-o', 'pipefail', '-ec', command],
      { cwd: clone, env },
      (error, stdout, stderr) =>
        resolve({ isSuccess: error === null, output: `${stdout}\n${stderr}` }),
    )
  })
}
