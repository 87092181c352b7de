/**
 * Implements the routes of `/v1/versions`. The store can keep the earlier values ("versions") of all keys with a prefix.
 *
 * - `kv versions` turns that on and off for a prefix. Its bounds limit the size and the age of its versions. In the state
 *   machine, a size limit of 0 means that versions are off.
 * - `kv log`, `--at` and `kv rollback` read versions and roll a prefix back. A "moment" is a log index or a time. Where the
 *   state machine cannot answer, it returns a `NoPast` string such as `too-old`, which `refusalFor` turns into an HTTP error.
 */

import { bufferOf } from '../../lib/os/buffers.ts'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { recordAfterwards } from '../../platform/history/record.ts'
import type { Api } from '../../platform/http/exchange.ts'
import { checkKey } from '../../platform/http/key-names.ts'
import { originOf } from '../../platform/http/origin.ts'
import {
  checkOperations,
  checkRead,
  checkReadAll,
  checkReadAny,
  readableKeyFilter,
} from '../../platform/http/permissions.ts'
import { readStateMachine } from '../../platform/http/read-write.ts'
import { isRefusal, quote, type Refusal, refuse } from '../../platform/http/reply.ts'
import { checkReservedKeys, includesReserved } from '../../platform/http/reserved-keys.ts'
import type { Request } from '../../platform/http/route.ts'
import { catchUp, query, type RecordReader, WriteFailed } from '../../platform/records.ts'
import { proposeKeyWrite } from '../../server/http/key-writes.ts'
import { parseWholeNumber } from '../../server/http/values.ts'
import { encodeCommand, type KvCommand, type Moment } from '../../store/api/kv/command.ts'
import { DELETE_TREE_KEYS_MAX } from '../../store/api/kv/row.ts'
import { operation } from '../../store/api/kv/transaction.ts'
import type { WriteOutcome } from '../../store/api/node-api.ts'
import type { NoPast, Version } from '../../store/engines/kv/versions/answers.ts'
import type { Content, Provenance } from '../../store/engines/kv/versions/codec.ts'
import { type RollbackSummary, summarize } from '../../store/engines/kv/versions/rollback.ts'
import { type KeepResult, VERSIONED_PREFIXES_MAX } from '../../store/engines/kv/versions/writer.ts'
import { BY_THE_CLUSTER, type Origin } from '../../types/changes.ts'
import {
  type ChangePage,
  DAY_MS,
  DEFAULT_BOUNDS,
  type KeepRequest,
  type KeptVersion,
  moment,
  type PastKeys,
  type PrefixList,
  type RollbackRequest,
  type RolledBack,
  type VersionedPrefix,
  type VersionPage,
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
function checkNotConfigSync({ reservedPrefix }: Api, bytes: Uint8Array): Refusal | null {
  if (!reservedPrefix || !includesReserved([{ kind: 'prefix', bytes }], reservedPrefix)) return null
  const detail = `the keys below ${bufferOf(reservedPrefix)} are nginx's files, which have revisions instead: see "raft-nginx config-sync log"`
  return refuse(409, 'CONFLICT', detail)
}

function checkOverlap({ api }: Request<unknown>, prefix: string): Refusal | null {
  const other = api.changeFeed.versionedPrefixes.overlapping(Buffer.from(prefix))
  if (other === null) return null
  const detail = `${quote(prefix)} overlaps ${quote(bufferOf(other).toString())}, which has versions. They are turned on and off for a whole prefix, and prefixes cannot nest`
  return refuse(409, 'CONFLICT', detail)
}

/** Returns the state machine's result of a command about versions. @throws WriteFailed */
function parseCommandResult<Result>(outcome: WriteOutcome): {
  result: Result
  index: number
} {
  if (outcome.kind !== 'applied' || outcome.result.kind !== 'done' || !outcome.result.value)
    throw new WriteFailed(outcome)
  const result = JSON.parse(bufferOf(outcome.result.value).toString()) as Result
  return { result, index: outcome.position.index }
}

/** The default (`usual`) and the maximum number of versions on one page. */
export const PAGE_VERSIONS = { usual: 20, max: 1_000 } as const
/** A requested time may lie this far in the future, because the client's clock may be ahead. */
const CLOCK_AHEAD_MS = 60_000
/** The content of a version in which the key was deleted. */
const NO_CONTENT = { value: null, flags: '0', contentType: '', ttlMs: 0, session: '' }

function parsePage(
  query: ReadonlyMap<string, string>,
): { before: number; limit: number } | Refusal {
  const before = parseWholeNumber(query.get('before') ?? `${Number.MAX_SAFE_INTEGER}`)
  if (before === null) return refuse(400, 'BAD_INDEX', '?before must be a whole number below 2^53')
  const limit = parseWholeNumber(query.get('limit') ?? `${PAGE_VERSIONS.usual}`) ?? 0
  if (limit < 1 || limit > PAGE_VERSIONS.max)
    return refuse(400, 'BAD_QUERY', `?limit must be a number from 1 to ${PAGE_VERSIONS.max}`)
  return { before, limit }
}

/** Lists the log entries that have changed keys below a prefix. */
export async function readChanges(request: Request): Promise<ChangePage | Refusal> {
  const { api, target } = request
  const { key: prefix } = target
  const page =
    checkReadAll(request, prefix) ??
    checkReservedKeys(api, request, [{ kind: 'prefix', bytes: prefix }], 'names') ??
    parsePage(target.query)
  if (isRefusal(page)) return page

  const { found } = await readStateMachine(api, { kind: 'key-changes', prefix, ...page })
  if (typeof found === 'string') return refusalFor(request, prefix, found)
  const changes = found.changes.map(({ index, provenance, count, keys }) => ({
    index,
    ...provenanceJson(provenance),
    count,
    keys: keys.map(({ key, action }) => ({ key: bufferOf(key).toString(), action })),
  }))
  return { changes, next: found.next }
}

/** Lists the versions of one key. */
export async function readVersions(request: Request): Promise<VersionPage | Refusal> {
  const { key, query } = request.target
  const page = checkRead(request, key) ?? parsePage(query)
  if (isRefusal(page)) return page
  const { found } = await readStateMachine(request.api, { kind: 'versions', key, ...page })
  if (typeof found === 'string') return refusalFor(request, key, found)
  return { versions: found.versions.map(versionJson), next: found.next }
}

/** Reads a key, or the keys below a prefix, as they were at the moment `?at=`. */
export async function readKeysAtMoment(request: Request): Promise<PastKeys | Refusal> {
  const { api, target } = request
  const { key: bytes, query } = target
  const hasValues = !query.has('keys')
  const scope = { kind: query.has('recurse') || !hasValues ? 'prefix' : 'key', bytes } as const
  const denied =
    checkReservedKeys(api, request, [scope]) ??
    (scope.kind === 'key' ? checkRead : checkReadAny)(request, bytes)
  const at = denied ?? parseMomentParameter(query, 'at')
  if (isRefusal(at)) return at

  const { found } = await readStateMachine(api, { kind: 'past', scope, at, hasValues })
  if (typeof found === 'string') return refusalFor(request, bytes, found)

  // The filter is null if the caller may read all keys.
  const mayRead = readableKeyFilter(request) ?? (() => true)
  const keys = found.rows
    .filter(({ key }) => mayRead(key))
    .map(row => ({ key: bufferOf(row.key).toString(), ...contentJson(row) }))
  return { index: found.index, keys }
}

export async function previewRollback(request: Request): Promise<RolledBack | Refusal> {
  const { query } = request.target
  const prefix = Buffer.from(query.get('prefix') ?? '')
  const to = checkRollback(request, prefix) ?? parseMomentParameter(query, 'to')
  if (isRefusal(to)) return to
  const { found } = await readStateMachine(request.api, { kind: 'rollback-plan', prefix, to })
  return typeof found === 'string'
    ? refusalFor(request, prefix, found)
    : rollbackJson(summarize(found))
}

/** Restores the keys below a prefix in one log entry, and records that in the cluster's history. */
export async function rollBack(request: Request<RollbackRequest>): Promise<RolledBack | Refusal> {
  const { api, body } = request
  const prefix = Buffer.from(body.prefix)
  const to = checkRollback(request, prefix) ?? toMoment(body.to)
  if (isRefusal(to)) return to

  // Waits until this node has applied every acknowledged write.
  await catchUp(api.node)
  if (api.changeFeed.versionedPrefixes.find(prefix) === null)
    return refusalFor(request, prefix, 'not-versioned')

  const outcome = await proposeKeyWrite(api, request, { kind: 'roll-back', prefix, to })
  // `index` is the log index of this request, and `result.index` that of the rollback.
  const { result, index } = parseCommandResult<RollbackSummary | NoPast>(outcome)
  if (typeof result === 'string') return refusalFor(request, prefix, result)

  const { add: added, replace: changed, remove: removed } = result.counts
  // A request that is repeated with the same Idempotency-Key gets the first request's result, with
  // that request's index. The first request is already in the history, so it is not recorded again.
  if (added + changed + removed > 0 && result.index === index) {
    const after = { rolledBackTo: result.to, index, added, changed, removed }
    await recordAfterwards(api, {
      origin: originOf(request),
      objects: [{ kind: 'keys', id: body.prefix, before: {}, after }],
      summary: `rolled the keys below ${body.prefix} back to index ${result.to}`,
    })
  }
  return rollbackJson(result)
}

/**
 * Checks the right to roll back. A rollback may change any key with the prefix, so it needs the
 * same rights as deleting all those keys.
 */
function checkRollback(request: Request<unknown>, bytes: Uint8Array): Refusal | null {
  if (bytes.length === 0 || bytes.includes(0))
    return refuse(400, 'BAD_KEY', 'the prefix is empty, or contains a NUL byte')
  return (
    checkOperations(request, [operation('delete-tree', bytes)]) ??
    checkNotConfigSync(request.api, bytes)
  )
}

function parseMomentParameter(query: ReadonlyMap<string, string>, name: string): Moment | Refusal {
  const text = query.get(name) ?? ''
  const { data, error } = moment.safeParse(parseWholeNumber(text) ?? text)
  return error ? refuse(400, 'BAD_QUERY', `${name} ${error.issues[0]?.message}`) : toMoment(data)
}

function toMoment(given: number | string): Moment | Refusal {
  if (typeof given === 'number') return { kind: 'index', value: given }
  const value = Math.max(0, Date.parse(given))
  if (value <= clusterClock.ms() + CLOCK_AHEAD_MS) return { kind: 'time', value }
  return refuse(400, 'IN_FUTURE', `${given} is in the future`)
}

async function refusalFor(
  { api }: Request<unknown>,
  key: Uint8Array,
  why: NoPast,
): Promise<Refusal> {
  const name = bufferOf(key).toString()
  const prefixes = await listPrefixes(api.node)
  const covering = prefixes.find(({ prefix }) => name.startsWith(prefix))
  if (why === 'not-versioned' || covering === undefined) {
    const detail = `versions are not turned on for ${quote(name)} or a prefix of it. "raft-nginx kv versions list" shows the prefixes that have versions`
    return refuse(409, 'NOT_VERSIONED', detail)
  }
  if (why === 'too-old') {
    const detail = `the versions of ${quote(covering.prefix)} go back to ${covering.since} (index ${covering.sinceIndex}), and no further`
    return refuse(410, 'COMPACTED', detail)
  }
  if (why === 'in-future') {
    const detail = `the log ends at index ${api.node.status().appliedIndex}`
    return refuse(400, 'IN_FUTURE', detail)
  }
  const detail = `a read has at most 16 MiB, and a rollback changes at most ${DELETE_TREE_KEYS_MAX} keys; use longer prefixes than ${quote(name)}`
  return refuse(413, 'TOO_LARGE', detail)
}

function rollbackJson(summary: RollbackSummary): RolledBack {
  return { ...summary, keys: [...summary.keys] }
}

function versionJson({ index, provenance, content }: Version): KeptVersion {
  return {
    index,
    ...(provenance === null ? { time: null, cause: null } : provenanceJson(provenance)),
    ...(content === null ? NO_CONTENT : contentJson(content)),
  }
}

/** Returns the time, cause and author of a version. The author is stored as JSON. */
function provenanceJson({ timeMs, cause, author }: Provenance) {
  const storedOrigin = parsedOrNull(() => JSON.parse(bufferOf(author).toString()) as Origin)
  const origin: Partial<Origin> | null = cause === 'expiry' ? BY_THE_CLUSTER : storedOrigin
  return { time: new Date(timeMs).toISOString(), cause, ...origin }
}

function contentJson({ value, flags, contentType, ttlMs, session }: Content) {
  const base64 = bufferOf(value).toString('base64')
  return { value: base64, flags: String(flags), contentType, ttlMs, session }
}
