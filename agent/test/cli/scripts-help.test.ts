import { spawnSync } from 'node:child_process'
import { cpSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { ROOT } from '../../../scripts/lib/layout.ts'

t.test('in a fresh clone, --help of every script installs nothing and exits with 0', async t => {
  const clone = t.testdir()
  const folder = join(clone, 'scripts')
  cpSync(join(ROOT, 'scripts'), folder, { recursive: true })
  const scripts = readdirSync(folder).filter(
    name =>
      !name.endsWith('.ts') && !name.endsWith('.json') && statSync(join(folder, name)).isFile(),
  )
  t.ok(scripts.includes('install'))
  for (const name of scripts) {
    const { status, stdout, stderr } = spawnSync(join(folder, name), ['--help'], {
      encoding: 'utf8',
    })
    t.strictSame({ status, stderr }, { status: 0, stderr: '' }, name)
    t.match(stdout, /^usage: /im)
  }
  t.strictSame(readdirSync(clone), ['scripts'])
})
