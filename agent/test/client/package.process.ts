/** The package `raft-nginx-client`: packed, installed offline in an empty folder, type-checked and run. */
import { execFile } from 'node:child_process'
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { buildClientPackage } from '../../../scripts/packaging/client-package.ts'
import { VERSION } from '../../src/os/package-files.ts'
import { temporaryDirectory } from '../cluster/harness.ts'
import { realAgent } from '../http/real-agent.ts'
import { OPERATING } from './examples.ts'

const WRONG = `import { connect } from 'raft-nginx-client'
const cluster = connect('localhost:1')
void cluster.sites.set('a.example', { tls: 'on' })
void cluster.rules.set('redirect', '/a', { rate: '1/s' })
void cluster.pools.setCanary('a', { percent: 5 })
void cluster.certificates.issue({ names: 'a.example' })
`

t.test("the manual's examples compile and run with nothing else installed", async t => {
  const out = temporaryDirectory(t)
  const project = temporaryDirectory(t)
  const run = (program: string, ...args: string[]) =>
    promisify(execFile)(program, args, { cwd: project })
  const { base } = await realAgent(t)
  writeFileSync(join(project, 'package.json'), '{"type":"module"}')
  await run(
    'npm',
    'install',
    '--offline',
    '--no-audit',
    '--cache',
    out,
    buildClientPackage(out, VERSION),
  )
  const installed = readdirSync(join(project, 'node_modules')).filter(name => !name.startsWith('.'))
  t.strictSame(installed, ['raft-nginx-client'])

  const program = OPERATING.join('\n').replace(/connect\(\[.*\]/, `connect(['${base}']`)
  writeFileSync(join(project, 'right.ts'), program)
  writeFileSync(join(project, 'wrong.ts'), WRONG)
  const options =
    '--strict --module nodenext --target es2022 --skipDefaultLibCheck right.ts wrong.ts'
  const tsc = join(ROOT, 'node_modules/typescript/bin/tsc')
  const checked = await run(process.execPath, tsc, ...options.split(' ')).catch(
    (error: { stdout: string }) => error,
  )
  t.strictSame(
    checked.stdout.match(/^\S+\(\d+/gm),
    [3, 4, 5, 6].map(line => `wrong.ts(${line}`),
    checked.stdout,
  )

  const promised = [...program.matchAll(/console\.log.* \/\/ (.*)/g)].map(([, line]) => line)
  t.strictSame((await run(process.execPath, 'right.js')).stdout.trimEnd().split('\n'), promised)
  const required = await run(
    process.execPath,
    '--input-type=commonjs',
    '-p',
    "typeof require('raft-nginx-client').connect",
  )
  t.equal(required.stdout, 'function\n')
})
