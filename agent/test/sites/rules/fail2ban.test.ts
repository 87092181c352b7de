// tier: rest

/** The shell commands of the action for fail2ban, against a program that notes its calls. */
import { spawnSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { actionOf } from './fail2ban-action.ts'

/** The file `down` stops the agent, and `pause` makes each `sleep` last. */
function jail(t: Test) {
  const folder = t.testdir()
  const path = (name: string) => join(folder, name)
  const program = (name: string, text: string) =>
    writeFileSync(path(name), `#!/bin/sh\ncd ${folder} || exit\n${text}\n`, { mode: 0o755 })
  program('raft-nginx', '[ ! -e down ] || exit 3\necho "$2 $3" >> calls; echo done')
  program('sleep', 'while /bin/sleep 0.02 && [ -e pause ]; do :; done')
  program('logger', '')
  const { PATH } = process.env
  const act = (action: string, ip = '', ageSeconds = 0) => {
    const time = String(Date.now() / 1000 - ageSeconds)
    const tags: Record<string, string> = {
      program: 'raft-nginx',
      options: '',
      queue: folder,
      name: 'web',
      family: 'inet4',
      bantime: '600',
      ip,
      time,
    }
    const command = actionOf(action, tags)
    const locked = ['--shared', '--no-fork', path('busy'), 'sh', '-c', command]
    return spawnSync('flock', locked, { env: { PATH: `${folder}:${PATH}` } }).status
  }
  // What an action leaves in the background inherits its lock.
  t.teardown(() => {
    for (const name of ['down', 'pause']) rmSync(path(name), { force: true })
    spawnSync('flock', ['--timeout', '20', path('busy'), 'true'])
  })
  const calls = async (): Promise<string[]> => {
    await until('the queue is empty', async () =>
      readdirSync(path('web')).every(file => !/\d/.test(file)),
    )
    return existsSync(path('calls')) ? readFileSync(path('calls'), 'utf8').trim().split('\n') : []
  }
  return {
    act,
    calls,
    set: (name: string) => writeFileSync(path(name), ''),
    unset: (name: string) => rmSync(path(name)),
  }
}

t.test('changes wait for an agent that is down, and keep their order', async t => {
  const { act, calls, set, unset } = jail(t)
  set('down')
  t.equal(act('actionban', '192.0.2.1'), 0)
  act('actionban', '192.0.2.2', 601)
  act('actionunban', '192.0.2.1')
  act('actionban', '192.0.2.3')
  unset('down')
  t.strictSame(await calls(), ['add 192.0.2.1', 'remove 192.0.2.1', 'add 192.0.2.3'])
})

t.test('a flush lifts the bans, unless the jail stops', async t => {
  const { act, calls, set, unset } = jail(t)
  set('pause')
  act('actionflush')
  act('actionstop')
  unset('pause')
  t.strictSame(await calls(), [])
  act('actionflush')
  t.match(await calls(), [/^import \/dev\/null/])
})
