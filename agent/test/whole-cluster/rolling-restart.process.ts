// tier: long
// runs: alone

import t from 'tap'
import { runEvent } from '../../../scripts/benchmark/rolling/events.ts'
import { startAgents } from '../../../scripts/benchmark/rolling/raft-nginx.ts'
import { underLoad } from '../../../scripts/benchmark/rolling/traffic.ts'
import { DEFAULT_SHAPE } from '../../../scripts/lib/layout.ts'
import { NGINX } from '../nginx-program.ts'
import { freeBasePort, temporaryDirectory } from './harness.ts'

const TIMEOUT_MS = 300_000
t.setTimeout(TIMEOUT_MS)

t.test(
  'a rolling restart of the agents under mixed load fails no request',
  { timeout: TIMEOUT_MS },
  async t => {
    const directory = temporaryDirectory(t)
    const basePort = await freeBasePort(DEFAULT_SHAPE)
    const fleet = await startAgents(
      { directory, basePort, nginx: NGINX, teardown: end => t.teardown(end) },
      'tls',
    )
    const { requests, errors } = await underLoad(fleet, 120, balancer =>
      runEvent('agents', fleet, balancer),
    )
    t.strictSame(errors, {})
    t.ok(requests > 100, `${requests} requests were sent`)
  },
)
