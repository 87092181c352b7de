/**
 * Serves `/v1/edges`, which lists, adds and removes edges. The list of edges is called the roster, and `EdgeRegistry`
 * reads and changes it. Hosts that have a join token are added by cluster/join instead.
 */
import { z } from 'zod'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import type { Tree } from '../../platform/gather/tree.ts'
import { inPath, query, THROUGH_GATEWAY } from '../../platform/http/operation.ts'
import { originOf } from '../../platform/http/origin.ts'
import {
  FOR_ADMINS,
  FOR_MONITORS,
  type Request,
  type RouteOf,
  route,
} from '../../platform/http/route.ts'
import { joinRecords } from '../../platform/join-records.ts'
import { catchUp } from '../../platform/records.ts'
import { LABELS } from '../../platform/settings/labels.ts'
import {
  EDGES_PATH,
  EDGES_PER_REQUEST_MAX,
  type EdgeList,
  edgeKey,
  edgeList,
  edgeName,
  feedAddress,
  knownVoters,
  type RemovedEdge,
  removedEdge,
} from '../../server/edges/roster/api-types.ts'
import type { RosterDraft } from '../../server/edges/roster/draft.ts'
import { EDGES_PER_ENTRY_MAX, type EdgeRegistry } from '../../server/edges/roster/registry.ts'
import type { Agent } from '../../server/feature.ts'

export interface EdgeServices {
  readonly registry: EdgeRegistry
  /** The tree of connections along which the edges get the log. */
  readonly tree: Tree
  readonly node: Pick<Agent['node'], 'status'>
}

const newEdges = z.strictObject({
  edges: z
    .array(
      z.strictObject({
        name: edgeName,
        key: edgeKey,
        address: feedAddress
          .nullish()
          .describe("The edge's `tree.address`, if it feeds other edges."),
        labels: LABELS.optional(),
      }),
    )
    .min(1)
    .max(EDGES_PER_REQUEST_MAX),
})
type NewEdge = z.output<typeof newEdges>['edges'][number]

/** How long `?parents` waits for the edges to report their parents. */
const POSITIONS_MS = 2_000
const CHANGE = {
  ...FOR_ADMINS,
  on: 'leader',
  tag: 'cluster',
  responses: {
    ...THROUGH_GATEWAY,
    409: { description: 'The change is not possible.' },
    503: { description: 'There is no leader. Repeating the request is safe.' },
  },
} as const
const EXAMPLE = { name: 'shop-17', key: '11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo' }

export const EDGE_ROUTES: readonly RouteOf<EdgeServices>[] = [
  route(`GET ${EDGES_PATH}`, {
    ...FOR_MONITORS,
    permission: 'viewer',
    name: 'edges',
    forEdges: true,
    tag: 'cluster',
    summary: 'List the edges.',
    parameters: [
      query('name', 'Only the edge with this name.'),
      query('parents', 'Also report the current parent of each edge. That may take 2 s.'),
    ],
    reply: { description: 'The edges, as this node knows them.', schema: edgeList },
    responses: THROUGH_GATEWAY,
    examples: [{ name: 'the edges', status: 200 }],
    handle: (edges, { target }) => list(edges, target.query),
  }),
  route(`POST ${EDGES_PATH}`, {
    ...CHANGE,
    name: 'edges',
    summary: 'Add edges by their public keys, without a join token. Repeating it changes nothing.',
    body: { schema: newEdges, large: true },
    reply: {
      description: 'The edges are added, and may connect to these voters.',
      schema: z.strictObject({ voters: knownVoters }),
    },
    examples: [
      { name: "a member's name", body: { edges: [{ ...EXAMPLE, name: 'node0' }] }, status: 409 },
      { name: 'without a key', body: { edges: [{ name: EXAMPLE.name }] }, status: 400 },
    ],
    async handle({ registry }, request) {
      await add(registry, request, request.body.edges)
      return { voters: await registry.knownVoters() }
    },
  }),
  route(`DELETE ${EDGES_PATH}/{name}`, {
    ...CHANGE,
    name: 'edge',
    parameter: /^[A-Za-z0-9._-]{1,64}$/,
    summary:
      'Remove an edge and its labels. The edge gets no more changes, but goes on serving its data.',
    parameters: [inPath('name', 'The name of an edge.')],
    reply: { description: 'The edge is removed, or did not exist.', schema: removedEdge },
    examples: [{ name: 'an unknown edge', target: `${EDGES_PATH}/${EXAMPLE.name}`, status: 200 }],
    handle: ({ registry }, request) => remove(registry, request),
  }),
]

async function list(
  { registry, tree }: EdgeServices,
  parameters: ReadonlyMap<string, string>,
): Promise<EdgeList> {
  // An edge's position names its current parent.
  const positions = parameters.has('parents') ? await tree.positions(POSITIONS_MS) : null
  const onlyName = parameters.get('name')
  const { roster } = registry
  const found =
    onlyName === undefined ? [...roster.all().values()] : [roster.get(onlyName) ?? []].flat()
  const labels = await registry.labelsOf(found.map(({ name }) => name))
  const edges = found.map(({ name, key, address, token, joinedAt }) => ({
    name,
    key,
    address,
    labels: labels.get(name) ?? {},
    token: token || null,
    joined: new Date(joinedAt).toISOString(),
    ...(positions && { parent: positions.get(name)?.parent ?? null }),
  }))
  return { edges: edges.sort((a, b) => (a.name < b.name ? -1 : 1)) }
}

async function add(
  registry: EdgeRegistry,
  request: Request<unknown>,
  edges: readonly NewEdge[],
): Promise<void> {
  const addTo = (draft: RosterDraft, batch: readonly NewEdge[]): void => {
    for (const { name, key, address = null, labels } of batch) {
      const known = draft.get(name)
      if (known?.key === key && known.address === address) continue
      // The edge has used no join token, so `token` is empty.
      draft.add({ name, key, address, token: '', joinedAt: clusterClock.ms() }, labels)
    }
  }
  // Adding many edges takes several log entries. If any edge is refused, none should be added. So
  // first add all of them to a throwaway draft of the roster, which throws for an invalid edge.
  // `catchUp` waits until this node has applied every acknowledged write.
  await catchUp(request.api.node)
  const whole = registry.draft()
  addTo(whole, edges)
  await registry.checkSiteManagerFor(whole)
  for (let start = 0; start < edges.length; start += EDGES_PER_ENTRY_MAX) {
    const batch = edges.slice(start, start + EDGES_PER_ENTRY_MAX)
    await registry.change(originOf(request), draft => addTo(draft, batch))
  }
}

/**
 * Removes an edge. If the join token with which the edge joined is still valid, the response names
 * it, so that the operator can revoke it.
 */
async function remove(registry: EdgeRegistry, request: Request): Promise<RemovedEdge> {
  const name = request.target.path.slice(EDGES_PATH.length + 1)
  const edge = await registry.change(originOf(request), draft => draft.remove(name))
  const token = edge?.token ?? ''
  // The ledger lists the join tokens by their hashes, and an edge's `token` is the start of such a
  // hash.
  const isValid = joinRecords(request.api.ledger).some(
    ([hash, { revoked }]) => token !== '' && hash.startsWith(token) && !revoked,
  )
  return { removed: edge !== null, ...(isValid && { validToken: token }) }
}
