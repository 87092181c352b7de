/**
 * nginx loads the rendered files without a warning. One long name of a variable can overflow its hash. The compiler then sets
 * `variables_hash_max_size`, and nginx refuses the same line in a file that the operator adds.
 */
import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { NGINX, temporaryFolder } from '../../../../njs/test/gateway/mock-cluster.ts'
import { run } from '../../cli/harness.ts'

t.test('a rendered gateway causes no warning', async t => {
  const prefix = temporaryFolder(t)
  const members = join(prefix, 'members.json')
  writeFileSync(members, JSON.stringify([{ id: 'node0', address: '127.0.0.1:1' }]))
  const places = `--members ${members} --prefix ${prefix} --socket ${prefix}/agent.sock --edge-socket ${prefix}/edge.sock`
  const line = `nginx render ${places} --listen 127.0.0.1:21100 --nginx ${NGINX} --edge-reads auto`
  t.match(await run(line.split(' ')), { code: 0 })

  const args = ['-t', '-e', 'stderr', '-p', prefix, '-c', join(prefix, 'nginx.conf')]
  const { status, stderr } = spawnSync(NGINX, args, { encoding: 'utf8' })
  t.equal(status, 0, stderr)
  t.notMatch(stderr, '[warn]')
})
