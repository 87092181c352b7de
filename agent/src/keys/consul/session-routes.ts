/**
 * Declares the routes below `/v1/session` of Consul's API, with their OpenAPI documentation and examples. A session
 * lets a client lock keys; when it is destroyed or expires, its locks are released. The handlers are in `sessions.ts`.
 */

import { z } from 'zod'
import {
  BLOCKING,
  IDEMPOTENCY,
  inPath,
  JSON_TYPE,
  jsonContent,
  PREFER,
  READ_CONSISTENCY,
  type ResponseDoc,
} from '../../platform/http/operation.ts'
import { FOR_KEYS, type RouteOf, route } from '../../platform/http/route.ts'
import { ALONE } from '../../server/http/fast/pipelining.ts'
import { textErrorDoc } from './routes.ts'
import {
  createSession,
  destroySession,
  getSession,
  listNodeSessions,
  listSessions,
  renewSession,
  sessionBody,
} from './sessions.ts'

const ID = inPath('id', 'The ID that /v1/session/create returned.')
const UNKNOWN_ID = '00000000-0000-4000-8000-000000000000'

const ERRORS: Readonly<Record<number, ResponseDoc>> = {
  400: textErrorDoc('A parameter or the body is not valid.'),
  500: textErrorDoc(
    'Replaces 503 and 504 if the request has neither X-Raft-Min-Index nor Idempotency-Key. Try again, as with Consul.',
  ),
  503: textErrorDoc('There is no leader, or too many requests are waiting; nothing was changed.'),
  504: textErrorDoc('Not committed in time; the change may still take effect.'),
}

const WRITE_ERRORS = {
  ...ERRORS,
  422: textErrorDoc('This Idempotency-Key was used for a different request before.'),
}

const session = z
  .looseObject({
    ID: z.string(),
    Name: z.string(),
    Node: z.string(),
    Behavior: z.enum(['release', 'delete']),
    TTL: z.string(),
    LockDelay: z.number().describe('In nanoseconds.'),
  })
  .meta({ id: 'Session' })
const SESSIONS = jsonContent(z.array(session))
const SESSION_ROUTE = { ...FOR_KEYS, tag: 'consul', fast: ALONE } as const

export const SESSION_ROUTES: readonly RouteOf<unknown>[] = [
  route('PUT /v1/session/create', {
    ...SESSION_ROUTE,
    name: 'session-create',
    summary: 'Create a session, which can lock keys.',
    parameters: [IDEMPOTENCY, PREFER],
    body: { type: JSON_TYPE, schema: sessionBody, required: false },
    responses: {
      200: {
        description: 'The ID of the session.',
        content: jsonContent(z.looseObject({ ID: z.string() })),
      },
      ...WRITE_ERRORS,
    },
    examples: [
      {
        name: 'a session that ends unless it is renewed',
        body: { Name: 'worker', TTL: '30s' },
        status: 200,
      },
      { name: 'a TTL that is too short', body: { TTL: '1s' }, status: 500 },
    ],
    raw: createSession,
  }),
  route('PUT /v1/session/renew/{id}', {
    ...SESSION_ROUTE,
    name: 'session-renew',
    parameter: 'id',
    summary: 'Renew a session: its TTL starts again.',
    parameters: [ID, IDEMPOTENCY, PREFER],
    responses: {
      200: { description: 'The session.', content: SESSIONS },
      404: textErrorDoc('The session does not exist.'),
      ...WRITE_ERRORS,
    },
    examples: [
      { name: 'an unknown session', target: `/v1/session/renew/${UNKNOWN_ID}`, status: 404 },
    ],
    raw: renewSession,
  }),
  route('PUT /v1/session/destroy/{id}', {
    ...SESSION_ROUTE,
    name: 'session-destroy',
    parameter: 'id',
    summary: 'End a session and release its locks. Succeeds even if the session does not exist.',
    parameters: [ID, IDEMPOTENCY, PREFER],
    responses: {
      200: {
        description: 'The session does not exist any more.',
        content: jsonContent(z.boolean()),
      },
      ...WRITE_ERRORS,
    },
    examples: [
      { name: 'an unknown session', target: `/v1/session/destroy/${UNKNOWN_ID}`, status: 200 },
    ],
    raw: destroySession,
  }),
  route('GET /v1/session/info/{id}', {
    ...SESSION_ROUTE,
    name: 'session-info',
    parameter: 'id',
    summary: 'Read a session.',
    parameters: [ID, ...BLOCKING, ...READ_CONSISTENCY],
    responses: {
      200: { description: 'A list of sessions, which may be empty.', content: SESSIONS },
      ...ERRORS,
    },
    examples: [
      { name: 'an unknown session', target: `/v1/session/info/${UNKNOWN_ID}`, status: 200 },
    ],
    raw: getSession,
  }),
  route('GET /v1/session/node/{node}', {
    ...SESSION_ROUTE,
    name: 'session-node',
    parameter: 'id',
    summary: 'List the sessions of a node.',
    parameters: [
      inPath(
        'node',
        'The Node given to /v1/session/create; by default the agent that created the session.',
      ),
      ...BLOCKING,
      ...READ_CONSISTENCY,
    ],
    responses: {
      200: { description: 'A list of sessions, which may be empty.', content: SESSIONS },
      ...ERRORS,
    },
    examples: [{ name: 'sessions of this agent', target: '/v1/session/node/node0', status: 200 }],
    raw: listNodeSessions,
  }),
  route('GET /v1/session/list', {
    ...SESSION_ROUTE,
    name: 'session-list',
    summary: 'List all sessions.',
    parameters: [...BLOCKING, ...READ_CONSISTENCY],
    responses: {
      200: { description: 'A list of sessions, which may be empty.', content: SESSIONS },
      ...ERRORS,
    },
    examples: [{ name: 'all sessions', status: 200 }],
    raw: listSessions,
  }),
]
