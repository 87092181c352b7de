import { blockKey } from '../../../../agent/src/sites/model/pools/block-key.ts'
import { rowsOf } from '../../rules/rows.ts'
import { tableRow } from '../../rules/table.ts'
import { type Attempt, poolRow } from '../pool.ts'

/**
 * The upstream block with all backends of the attempt's pool, while it has exactly those that get requests now. Only nginx
 * knows their connections, and only it can repeat a gRPC call. agent/src/sites/pools/native-backends.ts writes the rows.
 */
export default function (r: NginxHTTPRequest, attempt: Attempt, mark: string): string | undefined {
  const row = tableRow(r, 'raft_row', `pool${mark}${attempt.home} ${attempt.pool}`)
  if (row === undefined) return undefined
  const rows = rowsOf(r, 'pool')
  const pool = poolRow(rows, attempt.pool)
  const home = poolRow(rows, attempt.home)
  if (pool === null || home === null || pool.ids || pool.ramp) return undefined
  const key = blockKey(pool, home)
  return row.startsWith(key) ? row.slice(key.length) : undefined
}
