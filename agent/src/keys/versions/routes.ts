/**
 * Declares the routes below `/v1/versions`, which keep, read and roll back earlier versions of
 * keys. The handlers are in `handlers.ts`. Every read shows all acknowledged writes,
 * so it needs a leader.
 */
import { z } from 'zod'
import { IDEMPOTENCY, index, inPath, query, WRITE_PROBLEMS } from '../../platform/http/operation.ts'
import { checkReadAny } from '../../platform/http/permissions.ts'
import { FOR_ADMINS, FOR_KEYS, type RouteOf, route } from '../../platform/http/route.ts'
import {
  changePage,
  keepRequest,
  pastKeys,
  prefixList,
  rollbackRequest,
  rolledBack,
  VERSIONS_PATH,
  versionPage,
} from './api-types.ts'
import {
  disableVersions,
  enableVersions,
  listPrefixes,
  PAGE_VERSIONS,
  previewRollback,
  readChanges,
  readKeysAtMoment,
  readVersions,
  rollBack,
} from './handlers.ts'

const READ_ROUTE = { ...FOR_KEYS, barrier: true, forPage: true, tag: 'keys' } as const
const SETTING_ROUTE = {
  ...FOR_ADMINS,
  needsKeys: true,
  on: 'leader',
  tag: 'keys',
  reply: { description: 'All prefixes that have versions now.', schema: prefixList },
  responses: {
    409: { description: 'The prefix overlaps another prefix, or too many prefixes have versions.' },
  },
} as const
const VERSION_ERRORS = {
  400: { description: 'A parameter is not valid, or the moment is in the future.' },
  409: { description: 'Versions are not turned on for these keys.' },
}
const MOMENT_ERRORS = {
  ...VERSION_ERRORS,
  410: { description: 'The versions do not go back that far.' },
  413: { description: 'There are too many keys.' },
}
const PAGE_PARAMETERS = [
  query('before', 'List only the writes before this log index.', index),
  query(
    'limit',
    `Default ${PAGE_VERSIONS.usual}, at most ${PAGE_VERSIONS.max}.`,
    z.int().min(1).max(PAGE_VERSIONS.max),
  ),
]
const MOMENT_HELP = 'A log index, or a time such as 2026-12-24T14:05:00Z.'

export const VERSION_ROUTES: readonly RouteOf<unknown>[] = [
  route(`POST ${VERSIONS_PATH}/enable`, {
    ...SETTING_ROUTE,
    name: 'versions-enable',
    summary:
      'Keep versions of the keys with a prefix from now on, or change the limits on size and age.',
    body: { schema: keepRequest },
    examples: [
      { name: 'for a week', body: { prefix: 'flags/', maxDays: 7 }, status: 200 },
      { name: 'inside that prefix', body: { prefix: 'flags/shop/' }, status: 409 },
    ],
    handle: (_none, request) => enableVersions(request),
  }),
  route(`GET ${VERSIONS_PATH}`, {
    ...READ_ROUTE,
    name: 'versions',
    summary: 'List the prefixes whose keys have versions.',
    reply: { description: 'The prefixes in which the caller may read a key.', schema: prefixList },
    examples: [{ name: 'all prefixes', status: 200 }],
    handle: async (_none, request) => ({
      prefixes: (await listPrefixes(request.api.node)).filter(
        ({ prefix }) => checkReadAny(request, Buffer.from(prefix)) === null,
      ),
    }),
  }),
  route(`GET ${VERSIONS_PATH}/log/{key}`, {
    ...READ_ROUTE,
    name: 'versions-log',
    parameter: 'key-path',
    summary: 'List the versions of a key, with time and author.',
    parameters: [inPath('key', 'The key, percent-encoded.'), ...PAGE_PARAMETERS],
    reply: { description: 'One page of versions, of at most about 4 MiB.', schema: versionPage },
    responses: VERSION_ERRORS,
    examples: [
      { name: 'a key', target: `${VERSIONS_PATH}/log/flags/shop`, status: 200 },
      { name: 'a key without versions', target: `${VERSIONS_PATH}/log/user1`, status: 409 },
    ],
    handle: (_none, request) => readVersions(request),
  }),
  route(`GET ${VERSIONS_PATH}/changes/{key}`, {
    ...READ_ROUTE,
    name: 'versions-changes',
    parameter: 'key-path',
    summary: 'List who has changed which keys with a prefix, and when.',
    parameters: [inPath('key', 'The prefix, percent-encoded.'), ...PAGE_PARAMETERS],
    reply: { description: 'One page of changes.', schema: changePage },
    responses: VERSION_ERRORS,
    examples: [{ name: 'a prefix', target: `${VERSIONS_PATH}/changes/flags/`, status: 200 }],
    handle: (_none, request) => readChanges(request),
  }),
  route(`GET ${VERSIONS_PATH}/kv/{key}`, {
    ...READ_ROUTE,
    name: 'versions-kv',
    parameter: 'key-path',
    summary: 'Read a key, or the keys with a prefix, as of a log index or a time.',
    parameters: [
      inPath('key', 'The key or prefix, percent-encoded.'),
      query('at', MOMENT_HELP),
      query('recurse', 'Read all keys with this prefix. Has no value.'),
      query('keys', 'Like `recurse`, but returns only the names. Has no value.'),
    ],
    reply: { description: 'The keys that existed at that moment.', schema: pastKeys },
    responses: MOMENT_ERRORS,
    examples: [
      { name: 'too early', target: `${VERSIONS_PATH}/kv/flags/?recurse&at=0`, status: 410 },
      { name: 'without a moment', target: `${VERSIONS_PATH}/kv/flags/shop`, status: 400 },
    ],
    handle: (_none, request) => readKeysAtMoment(request),
  }),
  route(`GET ${VERSIONS_PATH}/rollback`, {
    ...READ_ROUTE,
    name: 'versions-rollback',
    summary: 'Show what a rollback would change.',
    parameters: [query('prefix', 'The prefix of the keys to roll back.'), query('to', MOMENT_HELP)],
    reply: { description: 'The changes that a rollback would make.', schema: rolledBack },
    responses: MOMENT_ERRORS,
    examples: [
      { name: 'too early', target: `${VERSIONS_PATH}/rollback?prefix=flags/&to=0`, status: 410 },
    ],
    handle: (_none, request) => previewRollback(request),
  }),
  route(`POST ${VERSIONS_PATH}/rollback`, {
    ...READ_ROUTE,
    barrier: false,
    name: 'versions-rollback',
    on: 'leader',
    summary: 'Restore all keys with a prefix to an earlier state, in one atomic write.',
    parameters: [IDEMPOTENCY],
    body: { schema: rollbackRequest },
    reply: { description: 'The earlier values are stored as new versions.', schema: rolledBack },
    responses: { ...WRITE_PROBLEMS, ...MOMENT_ERRORS },
    examples: [{ name: 'too early', body: { prefix: 'flags/', to: 0 }, status: 410 }],
    handle: (_none, request) => rollBack(request),
  }),
  route(`POST ${VERSIONS_PATH}/disable`, {
    ...SETTING_ROUTE,
    name: 'versions-disable',
    summary: 'Delete all versions of a prefix, and keep no more. The keys stay.',
    body: { schema: keepRequest.pick({ prefix: true }) },
    examples: [{ name: 'a prefix', body: { prefix: 'flags/' }, status: 200 }],
    handle: (_none, request) => disableVersions(request, request.body.prefix),
  }),
]
