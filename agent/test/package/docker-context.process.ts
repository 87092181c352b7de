/** What a build in a checkout does not show: files that `.dockerignore` leaves out, and packages that this host happens to have. */
import { execFile } from 'node:child_process'
import { cpSync, readFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { DEPENDS } from '../../../scripts/packaging/debian-package.ts'
import { PACKAGE_ROOT, VERSION } from '../../src/lib/os/package-files.ts'
import { temporaryDirectory } from '../whole-cluster/harness.ts'

const run = promisify(execFile)
const dockerfile = readFileSync(join(PACKAGE_ROOT, 'docker/Dockerfile'), 'utf8')

/** `.dockerignore` leaves out everything, and then names the exceptions. */
async function filesOfContext(): Promise<string[]> {
  const lines = readFileSync(join(PACKAGE_ROOT, '.dockerignore'), 'utf8').split('\n')
  const patterns = lines.filter(line => line.startsWith('!')).map(line => line.slice(1))
  const { stdout } = await run('git', ['ls-files', '-co', '--exclude-standard', ...patterns], {
    cwd: PACKAGE_ROOT,
  })
  return stdout.trim().split('\n')
}

t.test("the Dockerfile's build works with only the files of its context", async t => {
  const directory = temporaryDirectory(t)
  const context = join(directory, 'src')
  const tree = join(directory, 'tree')
  for (const file of await filesOfContext()) cpSync(join(PACKAGE_ROOT, file), join(context, file))
  symlinkSync(join(PACKAGE_ROOT, 'node_modules'), join(context, 'node_modules'))
  const [, build = ''] = /^RUN (npm run bundle .*--tree) /m.exec(dockerfile) ?? []
  await run('sh', ['-c', `${build} "$0"`, tree], { cwd: context })
  const command = join(tree, 'agent/dist/cli/raft-nginx.js')
  t.match((await run(process.execPath, [command, '--version'])).stdout, VERSION)
})

t.test('the image and the Debian package have root certificates', async t => {
  const lastStage = dockerfile.slice(dockerfile.lastIndexOf('\nFROM ')).replaceAll('\\\n', '')
  const installed = /^RUN .*apt-get install([^&\n]*)/m.exec(lastStage)?.[1]?.split(/\s+/) ?? []
  t.ok(installed.includes('ca-certificates'), 'the last stage of the image installs them')
  t.ok(DEPENDS.includes('ca-certificates'), 'the package depends on them')
})
