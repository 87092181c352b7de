/** Every command of the README, and of the guide's pages for the demo cluster. The test has its own ports and directories. */

import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { symlinkSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { CLI_PROGRAM } from '../../../scripts/lib/compiler-server.ts'
import { DEFAULT_SHAPE, ROOT } from '../../../scripts/lib/layout.ts'
import { down } from '../../../scripts/lib/operations.ts'
import { serverEnvironment } from '../../../scripts/lib/processes.ts'
import { poll } from '../../../scripts/lib/until.ts'
import { followPage, guidePages, type Ran, type Shell } from '../docs/reader.ts'
import { freeBasePort, temporaryDirectory } from './harness.ts'

const timeout = 900_000
const RUN_MS = 240_000

t.setTimeout(timeout)

t.test('the demo', { timeout }, async t => {
  const shell = await demoShell(t)
  for (const page of ['README.md', ...guidePages('demo')]) {
    if (t.passing()) await t.test(page, { timeout }, t => followPage(t, page, shell))
  }
})

async function demoShell(t: Test): Promise<Shell> {
  const cwd = temporaryDirectory(t)
  symlinkSync(join(ROOT, 'node_modules'), join(cwd, 'node_modules'))
  const basePort = await freeBasePort(DEFAULT_SHAPE)
  const env = { ...serverEnvironment(), RAFT_NGINX_ENDPOINT: `127.0.0.1:${basePort + 85}` }
  const data = join(cwd, 'demo')
  const counter = join(cwd, 'counter')
  let demo: ChildProcess | null = null

  const stop = async (): Promise<void> => {
    if (demo?.kill('SIGINT')) await once(demo, 'exit')
    demo = null
  }
  t.teardown(() => stop().then(() => down(counter)))

  const start = async (): Promise<Ran> => {
    await stop()
    const child = spawn(join(ROOT, 'scripts/run'), ['--data', data, '--base-port', `${basePort}`], {
      cwd,
      env,
    })
    demo = child
    let output = ''
    for (const stream of [child.stdout, child.stderr]) stream.on('data', text => (output += text))
    const isReady = (): boolean => output.includes('raft-nginx is ready')
    await poll(() => isReady() || child.exitCode !== null, RUN_MS)
    return { isSuccess: isReady(), output }
  }

  const adapted = (text: string): string =>
    text
      .replace(/(?<=:)8[1-4]\d\d\b/g, port => `${Number(port) - DEFAULT_SHAPE.basePort + basePort}`)
      .replace('npx raft-nginx', `${process.execPath} ${join(ROOT, CLI_PROGRAM)}`)
      .replace(/^scripts\/cluster (?!.*--data).*/, `$& --data ${data}`)
      .replace(/^scripts\/cluster up/, `$& --base-port ${basePort}`)
      .replace(/^scripts\//, `${join(ROOT, 'scripts')}/`)
      .replace('--data /tmp/counter', `--data ${counter}`)

  return async ({ text }) => {
    if (text === './scripts/run') return [await start()]
    // That command is what runs this test.
    if (text === './scripts/test') return []
    // keys.md tells the reader to press Ctrl-C before it.
    if (text.startsWith('scripts/cluster up')) await stop()
    return new Promise(resolve => {
      execFile('bash', ['-ec', adapted(text)], { cwd, env }, (error, stdout, stderr) =>
        resolve([{ isSuccess: error === null, output: `${stdout}\n${stderr}` }]),
      )
    })
  }
}
