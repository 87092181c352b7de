/**
 * Defines the routes of `raft-nginx secure`. `GET /v1/cluster/openings` lists the insecure legacy
 * permissions ("openings") with each member's state, and `PUT` closes them or opens them again.
 */
import {
  cameThroughGateway,
  checkOperator,
  hasToken,
  isLocal,
  isProvenOperator,
} from '../../../framework/http/access.ts'
import { type Refusal, refuse } from '../../../framework/http/reply.ts'
import {
  FOR_ADMINS,
  FOR_MONITORS,
  type Request,
  type RouteOf,
  route,
} from '../../../framework/http/route.ts'
import { OPENING_NAMES } from '../../../framework/platform/openings.ts'
import { changedOpenings, clusterOpenings, OPENINGS_PATH, openingsChange } from './api-types.ts'
import type { Openings } from './openings.ts'

const ON_REPLICA = refuse(
  403,
  'READ_REPLICA',
  'this node is a read replica: run the command on a voter, or pass a token in RAFT_NGINX_TOKEN',
)
const LOCKED_OUT = refuse(
  403,
  'NOT_AN_OPERATOR',
  'you are not a named operator of this host, so closing the legacy permissions would lock you out. Use sudo, or first run: sudo raft-nginx operators add "$USER"',
)

/**
 * Returns a refusal if the caller may not close or open the legacy permissions. Some callers have
 * access only because of a legacy permission. They are refused, because after closing it they could
 * not open it again.
 */
function checkCaller(request: Request): Refusal | null {
  const { api, caller } = request
  // `isProvenOperator` is true for a caller who would keep access even if all legacy permissions
  // were closed. Any other caller gets the usual refusal from `checkOperator`, or `LOCKED_OUT` if
  // the caller has access only through a legacy permission.
  if (!isProvenOperator(api, request)) return checkOperator(api, request) ?? LOCKED_OUT
  const { id, members } = api.node.status()
  // The role `edge` of a member means a read replica.
  const isReplica = members.some(member => member.id === id && member.role === 'edge')
  return isReplica && !hasToken(caller) ? ON_REPLICA : null
}

export const OPENING_ROUTES: readonly RouteOf<Openings>[] = [
  route(`GET ${OPENINGS_PATH}`, {
    ...FOR_MONITORS,
    name: 'openings',
    tag: 'cluster',
    summary: 'The insecure legacy permissions, and which of them each member has closed.',
    reply: { description: 'The permissions, as this node knows them.', schema: clusterOpenings },
    examples: [{ name: 'a new cluster', status: 200 }],
    async handle(openings, request) {
      const { api, incoming, head } = request
      // The HTTP server looks up the local user behind a connection only for requests that change
      // something. This GET needs the user too, because its field `obstacle` says whether a PUT by
      // the same caller would be refused.
      if (isLocal(incoming.socket) && !cameThroughGateway(incoming))
        await api.hostUsers.identify(incoming.socket)
      const state = await openings.clusterStatus(head.token)
      return { ...state, obstacle: checkCaller(request)?.detail ?? state.obstacle }
    },
  }),
  route(`PUT ${OPENINGS_PATH}`, {
    ...FOR_ADMINS,
    name: 'openings',
    on: 'leader',
    tag: 'cluster',
    summary: 'Close legacy permissions for the whole cluster, or open them again.',
    // This check runs before the body is read.
    guard: (_openings, request) => checkCaller(request),
    body: { schema: openingsChange },
    reply: {
      description: 'The change is stored. It is active on each member that has applied it.',
      schema: changedOpenings,
    },
    responses: {
      403: { description: 'The caller would no longer be an operator after the change.' },
      404: { description: 'No legacy permission has this name.' },
      409: { description: 'A member may run a release before 1.2.0.' },
    },
    examples: [{ name: 'an unknown name', body: { closed: true, names: ['door'] }, status: 404 }],
    async handle(openings, { head, body: { closed, names = OPENING_NAMES } }) {
      const known = OPENING_NAMES.filter(name => names.includes(name))
      if (known.length < new Set(names).size) {
        return refuse(
          404,
          'NOT_FOUND',
          `there is no such legacy permission; the known ones are: ${OPENING_NAMES.join(', ')}`,
        )
      }
      // Permissions cannot be changed until every member is known to run release 1.2.0. Until then,
      // `obstacle` has the error message. The caller's token is needed to ask the other members for
      // their releases.
      const obstacle = await openings.whyUnwritable(head.token)
      if (obstacle !== null) return refuse(409, 'BAD_CHANGE', obstacle)
      return { changed: await openings.setClosed(known, closed) }
    },
  }),
]
