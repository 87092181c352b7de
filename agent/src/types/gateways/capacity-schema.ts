/** What nginx can hold, and what it uses. sites/model/gateways/capacity.ts computes with it. */
import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'

export const BACKENDS_REPORTED_MAX = 200

const count = z.int().min(0)

export const siteBudgetSchema = z
  .object({
    workers: count,
    connections: count.describe('`worker_connections`.'),
    openFiles: count.describe('That each worker may have.'),
    temporaryMb: count.describe("Free for nginx's temporary files, about."),
    // `temporaryMb` is then what they have left.
    isDiskFilling: z.boolean().optional().describe('Those files have taken half of the space.'),
    // The line `worker_connections` then has our comment, by which the operator agrees to small shares.
    isRaised: z.boolean().optional().describe('raft-nginx has raised the limits of nginx.'),
    requests: count.describe('That each worker processes at a time, for all sites together.'),
    connectionShare: count.describe('The percentage of those for a site without that option.'),
  })
  .meta({ id: 'GatewayCapacity' })

/** What the workers that take new connections have open. */
export const workerUsage = z.object({
  /** of the worker that has the most, also idle ones */
  sockets: count,
  /** the same with its files */
  descriptors: count,
  /** requests that the workers still process although their visitors have left */
  abandoned: count,
  /** the disk for their temporary files */
  isDiskFull: z.boolean().optional(),
  /** the busiest first; `most` is the count of one worker */
  backends: z
    .array(z.object({ address: z.string().max(200), total: count, most: count }))
    .max(BACKENDS_REPORTED_MAX)
    .readonly(),
})

export type WorkerUsage = Json<typeof workerUsage>
