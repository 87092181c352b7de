/**
 * Declares the routes of Consul's API for keys, `/v1/kv`, `/v1/txn` and `/v1/snapshot`, with their OpenAPI
 * documentation and examples. The handlers are in `kv-read.ts`, `kv-write.ts`, `txn.ts` and `snapshot.ts`. `fast` says
 * how the agent's own HTTP server (server/http/fast/) may pipeline a route's requests.
 */
import { z } from 'zod'
import {
  BLOCKING,
  header,
  IDEMPOTENCY,
  IF_MATCH,
  index,
  inPath,
  JSON_TYPE,
  jsonContent,
  PREFER,
  query,
  READ_CONSISTENCY,
  type ResponseDoc,
  TEXT,
} from '../../platform/http/operation.ts'
import { FOR_KEYS, type RouteOf, route } from '../../platform/http/route.ts'
import { ALONE, READ_KV, WRITE, WRITE_VALUE } from '../../server/http/fast/pipelining.ts'
import { getKv, PAGE_NAMES_MAX } from './kv-read.ts'
import { deleteKv, putKv } from './kv-write.ts'
import { getSnapshot } from './snapshot.ts'
import { BASE64_PATTERN, flagsSchema, putTxn, transactionBody } from './txn.ts'

const KEY = inPath(
  'key',
  'The key, percent-encoded; slashes need no encoding. With `recurse` or `keys` it is a prefix, which may be empty.',
)
const base64 = z.string().regex(BASE64_PATTERN)

const row = z
  .looseObject({
    Key: z.string(),
    Value: base64.nullable().describe('In base64; null for an empty value.'),
    Flags: z.number().describe('An unsigned 64-bit number.'),
    LockIndex: index,
    CreateIndex: index,
    ModifyIndex: index,
    Session: z.string().optional(),
  })
  .meta({ id: 'ConsulKey' })

/** Documents an error response, which is one line of text, as in Consul. */
export const textErrorDoc = (description: string): ResponseDoc => ({ description, content: TEXT })

const ERRORS: Readonly<Record<number, ResponseDoc>> = {
  400: textErrorDoc('A parameter, the key or the body is not valid.'),
  421: textErrorDoc(
    'This node is not the leader; nothing was changed. Gateways send the request on to the leader themselves.',
  ),
  500: textErrorDoc(
    'Replaces 503 and 504 if the request has neither X-Raft-Min-Index nor Idempotency-Key. Try again, as with Consul.',
  ),
  503: textErrorDoc('There is no leader, or too many requests are waiting; nothing was changed.'),
  504: textErrorDoc(
    'A write was not committed in time and may still take effect; or a read did not see X-Raft-Min-Index in time.',
  ),
}
/** The errors of requests that go through the Raft log. */
const RAFT_LOG_ERRORS = {
  ...ERRORS,
  422: textErrorDoc('This Idempotency-Key was used for a different request before.'),
}
const WRITE_ERRORS = {
  ...RAFT_LOG_ERRORS,
  412: textErrorDoc('The condition of If-Match or If-None-Match is false.'),
}

const TRUE_OR_FALSE = jsonContent(z.boolean())
const KV_ROUTE = {
  ...FOR_KEYS,
  name: 'kv',
  parameter: 'key-path',
  forPage: true,
  tag: 'consul',
} as const

export const KV_ROUTES: readonly RouteOf<unknown>[] = [
  route('PUT /v1/kv/{key}', {
    ...KV_ROUTE,
    summary: 'Set a key to the bytes of the body.',
    parameters: [
      KEY,
      query(
        'cas',
        'Check-and-set: write only if the key has this ModifyIndex. With 0, the key must not exist.',
        index,
      ),
      query('flags', 'Stored with the value; an unsigned 64-bit number.', flagsSchema),
      query('acquire', 'Lock the key for this session.'),
      query('release', 'Unlock the key, which this session has locked.'),
      query('ttl', 'Delete the key after this time, from 1s to 720h.'),
      IF_MATCH,
      header('If-None-Match', 'Only if the key does not exist.', z.literal('*')),
      IDEMPOTENCY,
      PREFER,
    ],
    body: { type: 'application/octet-stream', schema: z.string(), required: false },
    responses: {
      200: {
        description: 'True if the key was set; false if a condition was not met.',
        content: TRUE_OR_FALSE,
      },
      413: textErrorDoc('The value is too large.'),
      ...WRITE_ERRORS,
    },
    examples: [
      { name: 'a value', target: '/v1/kv/app/colour', body: 'red', status: 200 },
      {
        name: 'only if the key does not exist',
        target: '/v1/kv/app/colour?cas=0',
        body: 'blue',
        status: 200,
      },
      {
        name: 'deleted after 30 seconds',
        target: '/v1/kv/app/lease?ttl=30s',
        body: 'mine',
        status: 200,
      },
      {
        name: 'a condition that is false',
        target: '/v1/kv/app/colour',
        headers: { 'If-None-Match': '*' },
        body: 'blue',
        status: 412,
      },
      { name: 'an invalid index', target: '/v1/kv/app/colour?cas=x', body: 'blue', status: 400 },
    ],
    fast: WRITE_VALUE,
    raw: putKv,
  }),
  route('GET /v1/kv/{key}', {
    ...KV_ROUTE,
    summary: 'Read a key, or all keys with a prefix.',
    parameters: [
      KEY,
      query('recurse', 'All keys with this prefix. Has no value.'),
      query('keys', 'Only the names of the keys with this prefix. Has no value.'),
      query(
        'separator',
        'With `keys`: cut names after this text, so that each folder is listed once.',
      ),
      query(
        'limit',
        'With `keys`: the number of names per page. The header X-Raft-Next says that more follow.',
        z.int().min(1).max(PAGE_NAMES_MAX),
      ),
      query('cursor', 'With `keys`: the X-Raft-Next header of the previous page.'),
      query(
        'raw',
        'Only the value, with the Content-Type with which it was written. Has no value.',
      ),
      ...BLOCKING,
      header(
        'If-None-Match',
        'The ETag of an earlier response: answer 304 if the key has not changed since.',
      ),
      ...READ_CONSISTENCY,
    ],
    responses: {
      200: {
        description:
          'The keys with their values. `keys` returns only the names, and `raw` only the value.',
        content: { type: JSON_TYPE, schema: z.union([z.array(row), z.array(z.string())]) },
      },
      304: { description: 'Not changed since the response with that ETag.', content: null },
      404: { description: 'The key does not exist.', content: null },
      413: textErrorDoc('With recurse: the keys are too large for one response.'),
      ...ERRORS,
    },
    examples: [
      { name: 'a key', target: '/v1/kv/app/colour', status: 200 },
      { name: 'all keys with a prefix', target: '/v1/kv/app/?recurse&stale', status: 200 },
      { name: 'a page of names', target: '/v1/kv/?keys&separator=/&limit=100', status: 200 },
      { name: 'folders and keys at the top', target: '/v1/kv/?keys&separator=/', status: 200 },
      {
        name: 'data that is at most a second old',
        target: '/v1/kv/app/colour?max_stale=1s',
        status: 200,
      },
      { name: 'a missing key', target: '/v1/kv/nobody', status: 404 },
      {
        name: 'two modes that exclude each other',
        target: '/v1/kv/app/colour?stale&consistent',
        status: 400,
      },
    ],
    fast: READ_KV,
    raw: getKv,
  }),
  route('DELETE /v1/kv/{key}', {
    ...KV_ROUTE,
    summary: 'Delete a key, or all keys with a prefix.',
    parameters: [
      KEY,
      query('recurse', 'All keys with this prefix. Has no value.'),
      query('cas', 'Delete only if the key has this ModifyIndex.', index),
      IF_MATCH,
      header('If-None-Match', 'A deletion refuses this header with 400.', z.literal('*')),
      IDEMPOTENCY,
      PREFER,
    ],
    responses: {
      200: {
        description: 'True after the deletion; false if a condition was not met.',
        content: TRUE_OR_FALSE,
      },
      413: textErrorDoc('With recurse: too many keys for one log entry.'),
      ...WRITE_ERRORS,
    },
    examples: [
      { name: 'a key', target: '/v1/kv/app/lease', status: 200 },
      { name: 'all keys with a prefix', target: '/v1/kv/app/?recurse', status: 200 },
      { name: 'a condition that is false', target: '/v1/kv/user1?cas=999999', status: 200 },
    ],
    fast: WRITE,
    raw: deleteKv,
  }),
  route('PUT /v1/txn', {
    ...FOR_KEYS,
    name: 'txn',
    tag: 'consul',
    summary: 'Run several operations in one log entry: all of them or none.',
    parameters: [...READ_CONSISTENCY, IDEMPOTENCY, PREFER],
    body: { type: JSON_TYPE, schema: transactionBody },
    responses: {
      200: {
        description: 'The result of each operation.',
        content: jsonContent(
          z.strictObject({ Results: z.array(z.strictObject({ KV: row })), Errors: z.null() }),
        ),
      },
      409: {
        description:
          'An operation failed, so nothing was changed. Errors lists the failed operations.',
        content: jsonContent(
          z.strictObject({
            Results: z.null(),
            Errors: z.array(z.strictObject({ OpIndex: index, What: z.string() })),
          }),
        ),
      },
      413: textErrorDoc('More than 128 operations, or a value that is too large.'),
      ...RAFT_LOG_ERRORS,
    },
    examples: [
      {
        name: 'write and read together',
        body: [
          { KV: { Verb: 'set', Key: 'a/1', Value: 'b25l' } },
          { KV: { Verb: 'check-not-exists', Key: 'a/2' } },
          { KV: { Verb: 'get-tree', Key: 'a/' } },
        ],
        status: 200,
      },
      {
        name: 'read several keys at the same moment',
        target: '/v1/txn?consistent',
        body: [{ KV: { Verb: 'get', Key: 'a/1' } }, { KV: { Verb: 'get-tree', Key: 'a/' } }],
        status: 200,
      },
      {
        name: 'a failing operation',
        body: [
          { KV: { Verb: 'delete', Key: 'a/1' } },
          { KV: { Verb: 'check-not-exists', Key: 'a/1' } },
          { KV: { Verb: 'cas', Key: 'a/3', Value: null, Index: 77 } },
        ],
        status: 409,
      },
      { name: 'an unknown verb', body: [{ KV: { Verb: 'fly', Key: 'a' } }], status: 400 },
    ],
    fast: ALONE,
    raw: putTxn,
  }),
  route('GET /v1/snapshot', {
    ...FOR_KEYS,
    name: 'snapshot',
    // The response holds all keys, so on the agent's own port only operators may request it.
    copiesData: true,
    tag: 'consul',
    summary: 'All keys in the format of `consul snapshot save`.',
    parameters: [...READ_CONSISTENCY],
    responses: {
      200: {
        description: 'A gzipped tar archive that a Consul server can restore.',
        content: { type: 'application/x-gzip', schema: z.string() },
      },
      413: textErrorDoc('The keys are too large for one response: use raft-nginx backup.'),
      ...ERRORS,
    },
    examples: [{ name: 'all keys', status: 200 }],
    fast: ALONE,
    raw: getSnapshot,
  }),
]
