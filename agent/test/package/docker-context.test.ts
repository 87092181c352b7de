/** What a build in a checkout does not show: files that `.dockerignore` leaves out, and packages that this host happens to have. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { build } from 'esbuild'
import t from 'tap'
import { DEPENDS } from '../../../scripts/packaging/debian-package.ts'
import { PACKAGE_ROOT } from '../../src/shared/os/package-files.ts'

t.test('the build context has every file that the build scripts import', async t => {
  const lines = readFileSync(join(PACKAGE_ROOT, '.dockerignore'), 'utf8').split('\n')
  const included = lines
    .filter(line => line.startsWith('!'))
    .map(line => line.slice(1).replaceAll('.', '\\.').replaceAll('*', '[^/]*'))
    .map(pattern => new RegExp(`^${pattern}(?:/|$)`))
  const { metafile } = await build({
    absWorkingDir: PACKAGE_ROOT,
    entryPoints: ['scripts/build-*.ts', 'scripts/package.ts'],
    bundle: true,
    platform: 'node',
    format: 'esm',
    packages: 'external',
    outdir: 'build',
    write: false,
    metafile: true,
  })
  const files = Object.keys(metafile.inputs)
  t.ok(files.includes('scripts/build-njs.ts'))
  t.strictSame(
    files.filter(file => !included.some(pattern => pattern.test(file))),
    [],
  )
})

t.test('the image and the Debian package have root certificates', async t => {
  const dockerfile = readFileSync(join(PACKAGE_ROOT, 'docker/Dockerfile'), 'utf8')
  const lastStage = dockerfile.slice(dockerfile.lastIndexOf('\nFROM ')).replaceAll('\\\n', '')
  const installed = /^RUN .*apt-get install([^&\n]*)/m.exec(lastStage)?.[1]?.split(/\s+/) ?? []
  t.ok(installed.includes('ca-certificates'), 'the last stage of the image installs them')
  t.ok(DEPENDS.includes('ca-certificates'), 'the package depends on them')
})
