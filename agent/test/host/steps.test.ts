/** The steps of `scripts/install` and their undoing, and its calls of `systemctl`, which a fake program records. */

import assert from 'node:assert'
import { existsSync, readdirSync, readFileSync, rmSync, utimesSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { folderStep } from '../../src/host/account.ts'
import { orWithoutGeneration, withAutoReload } from '../../src/host/compiled-files.ts'
import { fileStep, isThere, removeStep, takeFileStep } from '../../src/host/file-steps.ts'
import { lateAddressOf } from '../../src/host/late-address.ts'
import { run } from '../../src/host/programs.ts'
import { nginxUnitSteps } from '../../src/host/services.ts'
import {
  actStep,
  afterUndo,
  checkStep,
  performAll,
  performEach,
  type Step,
} from '../../src/host/steps.ts'
import { Systemd } from '../../src/host/systemd.ts'
import { messageOf } from '../../src/lib/pure/error-message.ts'
import { installationPaths } from '../../src/platform/settings/installation-paths.ts'

const failing = actStep('fail', () => {
  throw new Error('planned failure')
})

async function perform(steps: readonly Step[], dryRun = false) {
  const output: string[] = []
  const options = { dryRun, say: (line: string) => void output.push(line) }
  try {
    return { output, done: (await performAll(steps, options)).length, error: null }
  } catch (error) {
    return { output, done: 0, error: messageOf(error) }
  }
}

t.test('after a failure all steps are undone in reverse order, and each is reported', async t => {
  const root = t.testdir({ old: 'mine', taken: 'here' })
  const at = (name: string) => join(root, name)
  const steps = [
    afterUndo(() => 'look again'),
    fileStep(at('new/folder/file'), 'ours'),
    fileStep(at('old'), 'ours'),
    takeFileStep(at('taken')),
    folderStep(at('data'), { mode: 0o700, owner: null, keeps: true }),
    folderStep(at('empty'), { mode: 0o700, owner: null, keeps: true }),
    folderStep(at('run'), { mode: 0o700, owner: null, keeps: false }),
    actStep('start', () => {
      for (const name of ['data', 'run']) writeFileSync(at(`${name}/file`), '')
    }),
  ]
  const { output, error } = await perform([...steps, failing])
  t.equal(error, 'planned failure')
  t.strictSame(output.slice(steps.length), [
    `undo: remove ${at('run')}`,
    `undo: remove ${at('empty')}`,
    `undo: keep ${at('data')}, because it contains data`,
    `undo: restore ${at('taken')}`,
    `undo: restore ${at('old')}`,
    `undo: remove ${at('new')}`,
    'undo: look again',
  ])
  t.strictSame(['new', 'empty', 'run', 'data/file'].map(at).map(existsSync), [
    ...[false, false, false],
    true,
  ])
  t.equal(readFileSync(at('old'), 'utf8'), 'mine')
  t.equal(readFileSync(at('taken'), 'utf8'), 'here')
})

t.test('a step that cannot be undone does not keep the others from being undone', async t => {
  const root = t.testdir()
  const stuck: Step = {
    ...actStep('get stuck', () => {}),
    undo: () => {
      throw new Error('stuck')
    },
  }
  const { output, error } = await perform([fileStep(join(root, 'file'), ''), stuck, failing])
  t.equal(error, 'planned failure')
  t.strictSame(output.slice(3), [
    'could not undo: get stuck: stuck',
    `undo: remove ${join(root, 'file')}`,
  ])
  t.notOk(existsSync(join(root, 'file')))
})

t.test('a dry run changes nothing, and a skipped step is not evaluated', async t => {
  const root = t.testdir({ there: 'ours' })
  const asked: Step = {
    ...failing,
    leftOut: 'nobody here',
    holds: () => {
      throw new Error('asked')
    },
  }
  const steps = [fileStep(join(root, 'there'), 'ours'), fileStep(join(root, 'new'), ''), asked]
  const { output, error } = await perform([...steps, failing], true)
  t.equal(error, null)
  t.strictSame(output, [
    `would write ${join(root, 'new')}`,
    'skipped: fail (nobody here)',
    'would fail',
  ])
  t.notOk(existsSync(join(root, 'new')))
})

t.test('a removal continues after a step has failed', async t => {
  const root = t.testdir({ a: '', b: { c: '' } })
  const steps = [removeStep(join(root, 'a')), failing, removeStep(join(root, 'b'))]
  const options = { dryRun: false, say: () => {} }
  await t.rejects(performEach(steps, options), {
    message: 'could not fail: planned failure\nall other steps succeeded',
  })
  t.notOk(existsSync(join(root, 'a')) || existsSync(join(root, 'b')))
  await t.resolves(
    performEach([removeStep(join(root, 'a'))], options),
    'files that are already gone are no error',
  )
})

/** Puts a fake `systemctl` into PATH. It keeps the state of units as files and records its arguments. */
function fakeSystemctl(t: Test) {
  const root = t.testdir({ bin: {}, active: {}, enabled: {} })
  const log = join(root, 'log')
  writeFileSync(log, '')
  // %.0f, since mawk's %d has 32 bits: microseconds overflow 36 minutes after the host was started.
  const started = 'awk \'{ printf "%.0f\\n", $1 * 1000000 }\' /proc/uptime'
  writeFileSync(
    join(root, 'bin/systemctl'),
    `#!/bin/sh
cd '${root}'
for unit; do :; done
case $1 in
  is-active) [ -e "active/$unit" ]; exit ;;
  is-enabled) [ -e "enabled/$unit" ]; exit ;;
  show) cat "active/$unit"; exit ;;
esac
echo "$*" >>log
[ ! -e "fails-$1" ] || { echo "cannot $1"; exit 1; }
case $1 in
  enable) : >"enabled/$unit"; [ "$2" != --now ] || ${started} >"active/$unit" ;;
  disable) rm -f "enabled/$unit"; [ "$2" != --now ] || rm -f "active/$unit" ;;
  start|restart) ${started} >"active/$unit" ;;
  stop) rm -f "active/$unit" ;;
esac
`,
    { mode: 0o755 },
  )
  const { PATH } = process.env
  Object.assign(process.env, { PATH: `${join(root, 'bin')}:${PATH}` })
  t.teardown(() => Object.assign(process.env, { PATH }))
  const recorded = () => {
    const lines = readFileSync(log, 'utf8').split('\n').slice(0, -1)
    writeFileSync(log, '')
    return lines
  }
  const source = join(root, 'source')
  const touch = (agoSeconds: number) => {
    writeFileSync(source, '')
    utimesSync(source, Date.now() / 1000 - agoSeconds, Date.now() / 1000 - agoSeconds)
  }
  touch(60)
  return { root, recorded, source, touch }
}

t.test('a unit is started, and restarted only if its sources are newer', async t => {
  const { recorded, source, touch, root } = fakeSystemctl(t)
  const systemd = new Systemd(null)
  const steps = () => [
    systemd.remember(['a.service']),
    systemd.reload(),
    ...systemd.start('a.service', [source]),
  ]
  await perform(steps())
  t.strictSame(recorded(), ['daemon-reload', 'enable a.service', 'restart a.service'])
  await perform(steps())
  t.strictSame(recorded(), ['daemon-reload'])
  touch(-60)
  await perform(steps())
  t.strictSame(recorded(), ['daemon-reload', 'restart a.service'])
  t.equal((await perform([...steps(), failing])).error, 'planned failure')
  t.strictSame(recorded().slice(-3), ['stop a.service', 'daemon-reload', 'restart a.service'])
  rmSync(join(root, 'active/a.service'))
  rmSync(join(root, 'enabled/a.service'))
  writeFileSync(join(root, 'fails-restart'), '')
  t.equal((await perform(steps())).error, 'systemctl restart: cannot restart')
  t.strictSame(
    recorded().slice(-2),
    ['disable a.service', 'daemon-reload'],
    'the unit was not running before',
  )
})

t.test('a unit is stopped if it exists, and started again when the step is undone', async t => {
  const { recorded, source } = fakeSystemctl(t)
  const systemd = new Systemd(null)
  await perform(systemd.start('a.service', [source]))
  recorded()
  await perform([systemd.stop('a.service'), failing])
  t.strictSame(recorded(), ['disable --now a.service', 'enable --now a.service'])
  await perform([systemd.stop('a.service')])
  t.strictSame(recorded(), ['disable --now a.service'])
  t.strictSame((await perform([systemd.stop('a.service')])).output, [])
  t.strictSame(recorded(), [])
})

t.test('without systemd `systemctl` is not called', async t => {
  const { recorded, source } = fakeSystemctl(t)
  const systemd = new Systemd('not here')
  const steps = [
    systemd.remember(['a.service']),
    systemd.reload(),
    ...systemd.start('a.service', [source]),
    systemd.stop('a.service'),
  ]
  const { output, error } = await perform([...steps, failing])
  t.equal(error, 'planned failure')
  t.strictSame(output, [
    'skipped: systemctl daemon-reload (not here)',
    'skipped: systemctl enable a.service (not here)',
    'skipped: systemctl restart a.service (not here)',
    'skipped: systemctl disable --now a.service (not here)',
    'fail',
  ])
  t.strictSame(recorded(), [])
})

t.test('nginx retries its start only if the store needs an address that may come late', async t => {
  const places = installationPaths(t.testdir())
  for (const listen of ['off', '127.0.0.1:8100', '[::]:8100']) {
    await perform(nginxUnitSteps(places, '10.0.0.1:8100'))
    t.match(readFileSync(places.nginxRetry, 'utf8'), 'Restart=on-failure')
    await perform(nginxUnitSteps(places, listen))
    t.notOk(existsSync(places.nginxRetry), listen)
  }
})

t.test('a purge empties a directory that is a disk of its own', async t => {
  const disk = t.testdir()
  if (!run('mount', ['-t', 'tmpfs', 'tmpfs', disk]).ok) {
    t.pass('mount', { skip: 'this user cannot mount' })
    return
  }
  try {
    t.equal((await perform([fileStep(join(disk, 'log/1'), 'data'), removeStep(disk)])).error, null)
    t.strictSame(readdirSync(disk), [])
  } finally {
    run('umount', [disk])
  }
})

t.test(
  'a new agent.json gets the setting for reloads, unless it has settings for rules',
  async t => {
    const added = '{\n  "rules": { "reload": "auto" },\n  "nodes": []\n}\n'
    t.equal(withAutoReload('{\n  "nodes": []\n}\n'), added)
    const chosen = '{"nodes":[],"rules":{"reload":"manual"}}'
    t.equal(withAutoReload(chosen), chosen)
  },
)

t.test('a generation is taken away only if nginx accepts the rest', async t => {
  const places = installationPaths(
    t.testdir({ etc: { nginx: { 'raft-compiled': t.fixture('symlink', '.') } } }),
  )
  const testThat = (passes: () => boolean) =>
    orWithoutGeneration(
      places,
      checkStep('test', () => assert(passes(), 'rejected')),
    )
  const isLinked = () => isThere(places.compiledLink)
  await t.rejects(async () => testThat(() => false).perform(), /rejected/)
  t.ok(isLinked(), 'it stays if it is not the cause')
  const step = testThat(() => !isLinked())
  await step.perform()
  t.notOk(isLinked())
  await step.undo()
  t.ok(isLinked(), 'and comes back with the files that it fits')
})

t.test('an IPv6 address of the store is looked for as the kernel lists it', async t => {
  const places = installationPaths('')
  t.match(lateAddressOf(places, '[fd00:1::a]:8100')?.script, `^fd000001${'0'.repeat(23)}a(`)
  t.equal(lateAddressOf(places, '[::1]:8100'), null)
})
