import { execFileSync } from 'node:child_process'
import t from 'tap'
import { ROOT } from '../../../../scripts/lib/layout.ts'

t.test('only key-pairs.ts makes keys, because a careless way can hang the process', async t => {
  const args = ['-rlw', '--include=*.ts', 'generateKeyPairSync', 'agent/src']
  t.equal(
    execFileSync('grep', args, { cwd: ROOT, encoding: 'utf8' }),
    'agent/src/lib/os/key-pairs.ts\n',
  )
})
