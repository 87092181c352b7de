import { join } from 'node:path'
import t from 'tap'
import {
  configuredLimits,
  writeLimitValues,
  writesOfWorker,
} from '../../../src/nginx/render/write-limits.ts'
import { DEFAULTS } from './defaults.ts'

const INCLUDED = {
  'files.conf': 'worker_rlimit_nofile 32768;',
  'events.conf': 'worker_connections "8192";',
}

const WRITES_BY_MAIN_FILE: [string, number][] = [
  ['events { }', 256],
  ['events { worker_connections 768; }', 256],
  ['events { worker_connections 16384; }', 256],
  ['worker_rlimit_nofile 4096; events { worker_connections 16384; }', 640],
  ['worker_rlimit_nofile 32768; events { worker_connections 16384; # raft-nginx\n}', 2_560],
  ['worker_rlimit_nofile 99999; events { worker_connections 65536; }', 4_096],
  ['worker_rlimit_nofile 32768; events { # worker_connections 16384;\n}', 256],
  ['include main.d/f*.conf; include none/*; events { include main.d/events.conf; }', 1_280],
]

t.test("writes get a share of the connections in the operator's nginx.conf", async t => {
  for (const [text, writes] of WRITES_BY_MAIN_FILE) {
    const folder = t.testdir({ 'nginx.conf': text, 'main.d': INCLUDED })
    t.equal(writesOfWorker(configuredLimits(join(folder, 'nginx.conf'))), writes, text)
  }
  t.equal(writesOfWorker(configuredLimits(join(t.testdir(), 'missing.conf'))), 256)
})

t.test('--writes-in-flight is the only count in proxy mode', async t => {
  const values = new Map(writeLimitValues({ ...DEFAULTS, writesInFlight: 9_000 } as never))
  t.equal(values.get('write_counts'), 'limit_conn raft_writing 9000;')
})
