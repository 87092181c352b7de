/** The functions that rules-pools-http.conf and rules-pools-server.conf name. pool.ts has the overview. */
import poolChanged from './handlers/pool-changed.ts'
import poolChoose from './handlers/pool-choose.ts'
import poolHost from './handlers/pool-host.ts'
import poolRetry from './handlers/pool-retry.ts'
import poolSuccessor from './handlers/pool-successor.ts'
import poolTarget from './handlers/pool-target.ts'
import type { PoolRequest } from './pool.ts'

/** For `js_content`, after the last attempt. */
function poolAnswer(r: PoolRequest): void {
  r.return(Number(r.raftOutcome ?? 502))
}

export default {
  poolChanged,
  poolChoose,
  poolTarget,
  poolHost,
  poolRetry,
  poolSuccessor,
  poolAnswer,
}
