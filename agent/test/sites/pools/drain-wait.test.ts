// tier: rest

import t from 'tap'
import { CommandError, EXIT } from '../../../src/cli/command-error.ts'
import type { Context } from '../../../src/cli/context.ts'
import { pollUntilDrained } from '../../../src/sites/pools/cli/drain-wait.ts'

t.test('without a response, the wait is for all gateways', async t => {
  const error = new CommandError(EXIT.unsettled, '10.0.0.1:8185: no response in time\nmore', null)
  t.strictSame(
    await pollUntilDrained({} as Context, () => Promise.reject(error), AbortSignal.abort()),
    ['all gateways: their requests are unknown (10.0.0.1:8185: no response in time)'],
  )
})
