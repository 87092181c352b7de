/**
 * Implements the routes behind `kv versions`. The store can keep the earlier values ("versions") of
 * all keys with a prefix. This file turns that on and off for a prefix, and lists the prefixes for
 * which it is on. The bounds of a prefix limit the size and the age of its versions. In the state
 * machine, a size limit of 0 means that versions are off.
 */

import { bufferOf } from '../../lib/os/buffers.ts'
import { recordAfterwards } from '../../platform/history/record.ts'
import type { Api } from '../../platform/http/exchange.ts'
import { checkKey } from '../../platform/http/key-names.ts'
import { originOf } from '../../platform/http/origin.ts'
import { quote, type Refusal, refuse } from '../../platform/http/reply.ts'
import { includesReserved } from '../../platform/http/reserved-keys.ts'
import type { Request } from '../../platform/http/route.ts'
import { catchUp, query, type RecordReader, WriteFailed } from '../../platform/records.ts'
import { encodeCommand, type KvCommand } from '../../store/api/kv/command.ts'
import type { WriteOutcome } from '../../store/api/node-api.ts'
import { type KeepResult, VERSIONED_PREFIXES_MAX } from '../../store/engines/kv/versions/writer.ts'
import {
  DAY_MS,
  DEFAULT_BOUNDS,
  type KeepRequest,
  type PrefixList,
  type VersionedPrefix,
} from './api-types.ts'

const TOO_MANY_PREFIXES = refuse(
  409,
  'CONFLICT',
  `at most ${VERSIONED_PREFIXES_MAX} prefixes can have versions: replace several of them with one shorter prefix`,
)

export async function listPrefixes(node: RecordReader): Promise<VersionedPrefix[]> {
  const { prefixes } = await query(node, { kind: 'versioned-prefixes' })
  return prefixes
    .filter(({ bytesMax }) => bytesMax > 0)
    .map(({ prefix, bytesMax, ageMsMax, bytes, sinceIndex, sinceMs }) => ({
      prefix: bufferOf(prefix).toString(),
      maxBytes: bytesMax,
      maxDays: ageMsMax / DAY_MS,
      bytes,
      sinceIndex,
      since: new Date(sinceMs).toISOString(),
    }))
}

export async function enableVersions(request: Request<KeepRequest>): Promise<PrefixList | Refusal> {
  const { api, body } = request
  const bytes = Buffer.from(body.prefix)
  const invalid = checkKey(bytes, api.limits.keyBytesMax) ?? checkNotConfigSync(api, bytes)
  if (invalid !== null) return invalid
  // `catchUp` waits until this node has applied every acknowledged write.
  await catchUp(api.node)
  return changeBounds(request, body.prefix, old => ({
    maxBytes: body.maxBytes ?? (old ?? DEFAULT_BOUNDS).maxBytes,
    maxDays: body.maxDays ?? (old ?? DEFAULT_BOUNDS).maxDays,
  }))
}

export async function disableVersions(
  request: Request<unknown>,
  prefix: string,
): Promise<PrefixList | Refusal> {
  await catchUp(request.api.node)
  return changeBounds(request, prefix, () => null)
}

type Bounds = Pick<VersionedPrefix, 'maxBytes' | 'maxDays'>

/**
 * Stores a prefix's new bounds if they differ, and records the change in the cluster's history.
 * @param newBounds returns the new bounds, or null to turn versions off
 */
async function changeBounds(
  request: Request<unknown>,
  prefix: string,
  newBounds: (old: Bounds | null) => Bounds | null,
): Promise<PrefixList | Refusal> {
  const { node } = request.api
  const old = (await listPrefixes(node)).find(stored => stored.prefix === prefix)
  const before = old ? { maxBytes: old.maxBytes, maxDays: old.maxDays } : null
  const after = newBounds(before)
  const overlap = before === null ? checkOverlap(request, prefix) : null
  if (overlap !== null) return overlap

  if (JSON.stringify(before) !== JSON.stringify(after)) {
    const refusal = await proposeBounds(request, prefix, after)
    if (refusal !== null) return refusal
    // The history lists the changed objects, and `originOf` says who has sent the request.
    const objects = [{ kind: 'key-versions', id: prefix, before, after }]
    const summary = `${after ? 'keeps' : 'dropped the'} versions of the keys below ${prefix}`
    await recordAfterwards(request.api, { origin: originOf(request), objects, summary })
  }
  return { prefixes: await listPrefixes(node) }
}

async function proposeBounds(
  request: Request<unknown>,
  prefix: string,
  bounds: Bounds | null,
): Promise<Refusal | null> {
  const { maxBytes: bytesMax = 0, maxDays = 0 } = bounds ?? {}
  const command: KvCommand = {
    kind: 'keep-versions',
    prefix: Buffer.from(prefix),
    bytesMax,
    ageMsMax: maxDays * DAY_MS,
  }
  const { result } = parseCommandResult<KeepResult>(
    await request.api.node.propose(encodeCommand(command)),
  )
  if (result === 'done') return null

  // The state machine refuses only an overlap or too many prefixes.
  return checkOverlap(request, prefix) ?? TOO_MANY_PREFIXES
}

/**
 * Refuses a prefix that overlaps `reservedPrefix`, below which config sync stores nginx's files.
 * Those keys have config sync's own revisions instead of versions.
 */
export function checkNotConfigSync({ reservedPrefix }: Api, bytes: Uint8Array): Refusal | null {
  if (!reservedPrefix || !includesReserved([{ kind: 'prefix', bytes }], reservedPrefix)) return null
  const detail = `the keys below ${bufferOf(reservedPrefix)} are nginx's files, which have revisions instead: see "raft-nginx config-sync log"`
  return refuse(409, 'CONFLICT', detail)
}

function checkOverlap({ api }: Request<unknown>, prefix: string): Refusal | null {
  // The change feed keeps the list of prefixes with versions in memory.
  const other = api.changeFeed.versionedPrefixes.overlapping(Buffer.from(prefix))
  if (other === null) return null
  const detail = `${quote(prefix)} overlaps ${quote(bufferOf(other).toString())}, which has versions. They are turned on and off for a whole prefix, and prefixes cannot nest`
  return refuse(409, 'CONFLICT', detail)
}

/** Returns the state machine's result of a command about versions. @throws WriteFailed */
export function parseCommandResult<Result>(outcome: WriteOutcome): {
  result: Result
  index: number
} {
  if (outcome.kind !== 'applied' || outcome.result.kind !== 'done' || !outcome.result.value)
    throw new WriteFailed(outcome)
  const result = JSON.parse(bufferOf(outcome.result.value).toString()) as Result
  return { result, index: outcome.position.index }
}
