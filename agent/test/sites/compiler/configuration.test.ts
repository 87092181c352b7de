// tier: rest

import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import { Configuration } from '../../../src/sites/compiler/process/configuration.ts'

/** Longer than a tick of the clock that dates files. */
const TICK_MS = 50

t.test('the neighbours of an optional file are no part of the configuration', async t => {
  const root = t.testdir()
  const at = (name: string) => join(root, name)
  for (const folder of ['etc', 'run', 'sites']) mkdirSync(at(folder))
  const binary = at('nginx')
  const mainFile = at('etc/nginx.conf')
  const optional = at('run/listen.conf')
  writeFileSync(mainFile, `http { include ${optional}*; include ${at('sites')}/*.conf; }\n`)
  writeFileSync(at('sites/shop.conf'), '')
  const script = `for file in ${mainFile} ${optional}*; do
    if [ -e $file ]; then echo "# configuration file $file:"; cat $file; echo; fi
  done`
  writeFileSync(binary, `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  const configuration = new Configuration({
    binary,
    mainFile,
    prefix: null,
    pidFile: null,
    linkName: 'raft-compiled',
    workDirectory: at('compiled'),
  })
  await sleep(TICK_MS)
  await configuration.refresh()
  const loadedAt = Date.now()
  await sleep(TICK_MS)

  writeFileSync(at('run/sshd.pid'), '1\n')
  t.equal(configuration.changedAfter(loadedAt), null, 'another service has started after nginx')
  rmSync(at('sites/shop.conf'))
  t.equal(configuration.changedAfter(loadedAt), at('sites'), 'a site was removed')

  await sleep(TICK_MS)
  await configuration.refresh()
  writeFileSync(optional, '')
  await configuration.refresh()
  t.same(Object.keys(configuration.survey?.digests ?? {}), [mainFile, optional])
  t.equal(configuration.changedAfter(loadedAt), optional)

  writeFileSync(optional, '# a new port\n')
  await configuration.refreshAfterEdits()
  t.equal(configuration.changedAfter(Date.now() - 400), null, 'a fresh edit is left to its reload')
})
