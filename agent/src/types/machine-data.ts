/** The API for the data of deployed state machines: `machine query`, `machine export` and `machine deploy --from`. */
import { z } from 'zod'
import type { Json } from '../lib/pure/json-type.ts'
import { PARTS } from './machine-parts.ts'

export const MACHINE_QUERY_PATH = '/v1/cluster/machine-query'
export const MACHINE_EXPORT_PATH = '/v1/cluster/machine-export'
export const MACHINE_DOWNLOAD_PATH = '/v1/cluster/machine-download'
export const MACHINE_UPLOAD_PATH = '/v1/cluster/machine-upload'

export const SELECT_LIMITS = {
  chars: 10_000,
  rows: 10_000,
  resultBytes: 2 ** 20,
  ms: 5_000,
} as const
/** For all migrations of a deployment. */
export const MIGRATIONS_MS = 120_000
/** For a request that works on a whole database. */
export const WHOLE_DATABASE_MS = 15 * 60_000
/** A file travels in chunks of this size, so that each fits into a request that nginx accepts. */
export const CHUNK_BYTES = 512 * 1024

const name = z.string().max(32).describe('Of the state machine.')
export const transferId = z.string().regex(/^[0-9a-f]{32}$/)
const offset = z.int().min(0)

export const sqlRequest = z.strictObject({ name, sql: z.string().max(SELECT_LIMITS.chars) })

export const sqlRows = z.object({
  columns: z.array(z.string()),
  rows: z
    .array(z.array(z.union([z.string(), z.number(), z.null()])))
    .describe("An integer beyond 2^53 is a string, and a blob is one like x'00ff'."),
})
export type SqlRows = z.output<typeof sqlRows>

export const exportRequest = z.strictObject({ name })

export const exported = z.object({
  id: transferId.describe('Only the node that has responded knows it.'),
  format: z.enum(['sqlite', 'json']),
  bytes: z.int().min(0),
})
export type Exported = Json<typeof exported>

export const downloadRequest = z.strictObject({
  id: transferId,
  offset: offset.describe('At the end of the file, the chunk is empty and the export is deleted.'),
})

export const chunk = z.object({
  data: z.string().describe(`At most ${CHUNK_BYTES} bytes, in base64.`),
  crc32: z.int().min(0),
})
export type Chunk = Json<typeof chunk>

export const uploadRequest = z.strictObject({
  id: transferId.optional().describe('Missing for the first chunk.'),
  name: name.optional().describe('The same as in the deployment that will use the upload.'),
  offset,
  ...chunk.shape,
})
export type UploadRequest = Json<typeof uploadRequest>

export const partHashes = z
  .array(z.string().regex(/^[0-9a-f]{32}$/))
  .max(PARTS.max)
  .describe('The first 32 hex digits of the SHA-256 of each part.')

export const partsRequest = z.strictObject({ name: uploadRequest.shape.name, hashes: partHashes })
export const missingParts = z.object({ missing: partHashes })
