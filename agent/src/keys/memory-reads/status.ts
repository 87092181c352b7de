/**
 * Defines the status of the copy of the store that nginx keeps in shared memory to answer reads.
 * filler.ts produces it, and `/status` shows it in the field `edge`.
 */
import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'

/**
 * The states of the copy:
 * - `starting`: nothing is known yet
 * - `copying`: all keys are being sent
 * - `following`: the copy is complete, and every change is sent to it
 * - `full`: the keys do not fit into the shared memory, which holds only those that are read
 * - `unreachable`: nginx is not running, or accepts no batches
 * - `stuck`: nginx is running but does not answer
 * - `withheld`: the copy was emptied, because this node is quarantined (its data differs from the
 *   majority's) or waits for a snapshot
 */
export const MEMORY_READS_STATES = [
  'starting',
  'copying',
  'following',
  'full',
  'unreachable',
  'stuck',
  'withheld',
] as const

export type MemoryReadsState = (typeof MEMORY_READS_STATES)[number]

const count = z.int().min(0)

export const memoryReadsStatus = z
  .object({
    state: z.enum(MEMORY_READS_STATES),
    index: count
      .nullable()
      .describe('Log index up to which the copy is complete; null: incomplete or unknown.'),
    only: z.array(z.string()).describe('Prefixes of the keys that are copied; empty: all keys.'),
    capacity: count.describe('Size of the shared memory in bytes, as nginx last reported it.'),
    free: count.describe('Bytes in the unused pages of the shared memory.'),
    batches: count.describe('Batches of changes that nginx accepted since this agent started.'),
    copies: count.describe('Full copies that were started since this agent started.'),
    missed: count.describe('Batches without a response since nginx last responded.'),
  })
  .meta({ id: 'EdgeReadsStatus', description: "The copy of the keys in nginx's shared memory." })

export type MemoryReadsStatus = Json<typeof memoryReadsStatus>
