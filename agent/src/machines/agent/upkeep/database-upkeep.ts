/** What the leader does for a state machine with a database: it stores snapshots while commands run (rule G4). */
import { setTimeout as pause } from 'node:timers/promises'
import type { FilePart } from '../../shared/protocol.ts'
import type { MachineProcess } from '../processes/machine-process.ts'
import { Claim, type Current, Overtaken } from '../records.ts'
import { snapshotRecord, storeFile } from './stored-parts.ts'
import type { UpkeepOptions, UpkeepStrategy } from './strategy.ts'

const MIB = 2 ** 20
/**
 * A snapshot is due when the batches since the last snapshot weigh more than `WEIGHT`, and more than `SHARE` of that snapshot's
 * size.
 */
const SNAPSHOT_AFTER = { WEIGHT: 16 * MIB, SHARE: 0.5 }
/** Commands are refused while those batches weigh more than `WEIGHT`, and more than `TIMES` the size limit of the database. */
const BACKLOG = { WEIGHT: 256 * MIB, TIMES: 2 }
/**
 * A snapshot reads the file part by part. If a batch was stored while a part was read, the snapshot pauses for this multiple of the
 * time that the part took. So a busy machine keeps about two thirds of the time for its commands.
 */
const REST = 2

/** The weight of the head after which the next snapshot is due. */
export function snapshotDueAt({ weight, bytes }: Current['snapshot']): number {
  return weight + Math.max(SNAPSHOT_AFTER.WEIGHT, SNAPSHOT_AFTER.SHARE * bytes)
}

export class DatabaseUpkeep implements UpkeepStrategy {
  readonly #options: UpkeepOptions
  readonly #isInTheWay: () => boolean

  /** @param isInTheWay true if a deployment, removal or sweep waits for this snapshot, which is then given up */
  constructor(options: UpkeepOptions, isInTheWay: () => boolean) {
    this.#options = options
    this.#isInTheWay = isInTheWay
  }

  refusal({ deployment, head, snapshot }: Current): 'backlog' | null {
    const weightMax = Math.max(BACKLOG.WEIGHT, BACKLOG.TIMES * deployment.stateBytesMax)
    return head.weight - snapshot.weight > weightMax ? 'backlog' : null
  }

  isDue(current: Current): boolean {
    return current.head.weight > snapshotDueAt(current.snapshot) || this.refusal(current) !== null
  }

  async run({ deployment }: Current, process: MachineProcess): Promise<void> {
    const { node, clientNode, records, current } = this.#options
    const claim = await Claim.take(clientNode, records)
    const start = current()
    if (start?.deployment.id !== deployment.id || !start.head.database) throw new Overtaken()
    const file = await storeFile({
      claim,
      records,
      database: start.head.database.id,
      known: await records.fileParts(node, start.snapshot),
      parts: await process.call('fileParts'),
      partOf: (part, known) => this.#partOf(process, part, known),
    })
    await claim.commit([
      records.snapshot.set('', snapshotRecord(file, start.head, start.snapshot.sequence)),
    ])
    await (await Claim.take(node, records)).sweep(current())
  }

  async #partOf(process: MachineProcess, part: number, known: string): Promise<FilePart> {
    const { clock, current } = this.#options
    if (this.#isInTheWay()) throw new Overtaken()
    const start = clock.now()
    const sequence = current()?.head.sequence
    const found = await process.call('filePart', part, known)
    if (current()?.head.sequence !== sequence) await pause(REST * (clock.now() - start))
    return found
  }
}
