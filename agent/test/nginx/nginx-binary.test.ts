import { chmodSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { runNginx, runNginxAsync } from '../../src/nginx/nginx-binary.ts'

const WARNING = 'nginx: [warn] conflicting server name "a" on 0.0.0.0:80, ignored\n'
const ERROR = '2026/01/02 03:04:05 [emerg] 7#7: unknown directive "js vm init" in a.conf:1\n'
/** What Debian 13's nginx prints for a configuration with scripts and a mistake. */
const LOG = `2026/01/02 03:04:05 [notice] 7#7: js vm init njs: 000055558F2B4700
${WARNING}2026/01/02 03:04:05 [notice] 7#7: js vm init QuickJS: 000055558F2C0000
${ERROR}`

t.test("nginx's output comes without the notices of njs", async t => {
  const nginx = join(t.testdir({ nginx: '#!/bin/sh\nprintf %s "$1" >&2\nexit 1\n' }), 'nginx')
  chmodSync(nginx, 0o755)
  t.strictSame(runNginx(nginx, [LOG]), { ok: false, text: WARNING + ERROR })
  t.strictSame(await runNginxAsync(nginx, [LOG], 60_000), {
    ok: false,
    stdout: '',
    stderr: WARNING + ERROR,
  })
})
