/** The limits for the size of a database and of one transaction, as commands meet them. */
import { Rejection } from '../../../sdk/machine/contract/rejection.ts'
import type { ResultSpace } from '../../../sdk/machine/database/result-space.ts'
import { fullProblem } from '../../shared/client-problems.ts'
import type { DatabaseView } from '../../shared/database-protocol.ts'
import { mibText } from '../../shared/mib-text.ts'
import type { WritingConnection } from './connections.ts'
import { stateBytesOf } from './header.ts'

/** The limit for the pages that one command writes, and those of one batch. A migration may write more. */
export const TRANSACTION_BYTES_MAX = 64 * 1024 * 1024

export const TOO_LARGE: Rejection = new Rejection('TRANSACTION_TOO_LARGE', {
  status: 413,
  message: `the command changes more than ${mibText(TRANSACTION_BYTES_MAX)} of the database; nothing was changed. Split it into several commands`,
})
export const DISK_FULL: Rejection = full("the leader's disk is full")

function full(why: string): Rejection {
  const { code, status, detail } = fullProblem(why)
  return new Rejection(code, { status, message: detail })
}

/** Call it before a command. The function that it returns throws if the command has made the database grow beyond the limit. */
export function growthCheck(
  writer: WritingConnection,
  { bytes, bytesMax }: DatabaseView,
  results: ResultSpace,
): (hasOnlyDeleted: boolean) => void {
  if (bytes + TRANSACTION_BYTES_MAX <= bytesMax) return () => {}
  const allowed = Math.max(bytesMax, writer.usedBytes())
  return hasOnlyDeleted => {
    // A full-text index grows with each DELETE, and shrinks only at a later merge.
    if (hasOnlyDeleted) return
    const used = writer.usedBytes()
    if (used > allowed && stateBytesOf(used, results.pages) > bytesMax)
      throw full(`the database would exceed its limit of ${mibText(bytesMax)}`)
  }
}
