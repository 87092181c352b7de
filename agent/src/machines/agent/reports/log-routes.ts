/** The routes of logs.ts. */

import { z } from 'zod'
import { query, THROUGH_GATEWAY } from '../../../platform/http/operation.ts'
import { type Refusal, refuse } from '../../../platform/http/reply.ts'
import {
  firstFault,
  parseQuery,
  type Request,
  type RouteOf,
  route,
} from '../../../platform/http/route.ts'
import {
  LOG_LINES,
  LOGS_PATH,
  type LogsPart,
  logsPart,
  machineLogs,
} from '../../../types/machine-logs.ts'
import { operatorAdvice } from '../../shared/host-advice.ts'
import { FOR_OBSERVERS, hasLimitedToken, maySeeOutput } from '../rights.ts'
import type { Service } from '../routes.ts'
import { logsQuery, OWN_LOGS_PATH } from './logs.ts'

/** These routes have the same permission as the list of state machines. `maySeeOutput` then decides who gets the lines. */
const COMMON = {
  ...FOR_OBSERVERS,
  needsKeys: true,
  tag: 'cluster',
  forEdges: true,
  parameters: [
    query('name', 'Of the state machine. Default: all.'),
    query('limit', `Up to ${LOG_LINES.max} lines. Default: ${LOG_LINES.default}.`, z.int()),
    query('after', 'Only later lines: the ends of a response as LOG:NUMBER, with commas between.'),
  ],
  responses: { ...THROUGH_GATEWAY, 400: { description: 'A parameter is invalid.' } },
} as const

const NOT_IDENTIFIED = refuse(
  403,
  'NOT_IDENTIFIED',
  `the logs of a state machine may quote its data, so they need an admin's token, its name and a token with deploy:NAME, or an operator on the agent's host. ${operatorAdvice()}`,
)

export const LOG_ROUTES: readonly RouteOf<Service>[] = [
  route(`GET ${LOGS_PATH}`, {
    ...COMMON,
    name: 'machine-logs',
    forPage: true,
    summary: 'The latest console lines and errors of deployed state machines, from all nodes.',
    reply: { description: 'The newest lines.', schema: machineLogs },
    examples: [
      { name: 'of one', target: `${LOGS_PATH}?name=seats`, status: 200 },
      { name: 'too many', target: `${LOGS_PATH}?limit=9999`, status: 400 },
    ],
    handle: ({ logs }: Service, request) =>
      withQueryOf(request, asked => logs.merged(asked, request.head.token)),
  }),
  route(`GET ${OWN_LOGS_PATH}`, {
    ...COMMON,
    name: 'machine-logs-self',
    forPeers: true,
    summary: "Between agents: this node's lines.",
    reply: { description: 'The newest lines.', schema: logsPart },
    examples: [{ name: 'of all', status: 200 }],
    handle: ({ logs }: Service, request) => withQueryOf(request, asked => logs.own(asked)),
  }),
]

async function withQueryOf<Result extends LogsPart>(
  request: Request,
  read: (asked: z.output<typeof logsQuery>) => Result | Promise<Result>,
): Promise<Result | Refusal> {
  const parsed = parseQuery(logsQuery, request.target.query)
  if (!parsed.success) return refuse(400, 'BAD_QUERY', firstFault(parsed.error))
  if (!maySeeOutput(request, parsed.data.name)) return NOT_IDENTIFIED
  const found = await read(parsed.data)
  if (!hasLimitedToken(request)) return found
  // Those lines may be another machine's.
  return { ...found, lines: found.lines.filter(line => !line.isGuessed) }
}
