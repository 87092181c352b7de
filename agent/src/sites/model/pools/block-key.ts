/** For the compiler and for njs, so it imports only types. */
import type { PoolRow } from '../../../types/njs-types.ts'

/** Changes whenever the upstream block with all backends of `pool` would. @param home the pool itself, unless it is a canary's */
export function blockKey(pool: PoolRow, home: PoolRow): string {
  const backups = pool.backups?.[0]
  return `${pool.servers} ${pool.weights} ${home.servers} ${backups?.servers} ${backups?.weights} ${pool.balance?.least}=`
}
