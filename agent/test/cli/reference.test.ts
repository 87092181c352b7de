/** What is generated from the commands: the reference, and completion. */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import {
  REFERENCE_FILE,
  referencePage,
  SITE_OPTIONS_FILE,
  siteOptionsPage,
} from '../../../scripts/packaging/reference.ts'
import { run } from './harness.ts'

/** typed → offered */
const COMPLETED = {
  sta: 'status',
  '-e 10.0.0.1:8185 --json kv se': 'set',
  'kv put key value --ca': '--cas',
  'token create --ru': '--rule',
  'pool drain shop --pre': '--preview',
  'rules show red': 'redirect',
  'nginx render --drop': '--drop-in',
}

t.test('commands.md is current', async t => {
  const page = readFileSync(REFERENCE_FILE, 'utf8')
  t.ok(page === referencePage(), 'if not: npm run reference')
})

t.test('site-options.md is current', async t => {
  const page = readFileSync(SITE_OPTIONS_FILE, 'utf8')
  t.ok(page === siteOptionsPage(), 'if not: npm run reference')
})

t.test('bash completes commands, aliases, kinds and options', async t => {
  const file = join(t.testdir({ script: (await run(['completion', 'bash'])).stdout }), 'script')
  const pressTab = `. "$0"; COMP_LINE=$1 COMP_POINT=\${#1} COMP_WORDS=("\${1##* }") COMP_CWORD=0
_raft_nginx; echo -n "\${COMPREPLY[*]}"`
  for (const [typed, offered] of Object.entries({ ...COMPLETED, '--token-file ': '' })) {
    const args = ['--norc', '-c', pressTab, file, `raft-nginx ${typed}`]
    t.equal(spawnSync('bash', args, { encoding: 'utf8' }).stdout, offered, typed)
  }
})

t.test('zsh and fish get scripts, other shells an error', async t => {
  t.match(
    (await run(['completion', 'zsh'])).stdout,
    /^#compdef raft-nginx\n.*' raft-nginx kv put'/s,
  )
  t.match(
    (await run(['completion', 'fish'])).stdout,
    /' raft-nginx kv put'.*complete -c raft-nginx/s,
  )
  t.match(await run(['completion', 'csh']), { code: 2, stderr: 'bash, zsh, fish' })
})
