/**
 * Serves the routes of Consul's API that describe the cluster itself: status, agent, catalog and Raft configuration.
 * Consul's command line and client libraries call them, often when they connect. The Raft members appear as Consul
 * servers of one data center, without services. Any route of Consul's API that the agent does not implement gets 501.
 */
import { z } from 'zod'
import { blockingRead } from '../../platform/http/blocking-query.ts'
import { CONSUL_PATHS, DATACENTER } from '../../platform/http/consul-errors.ts'
import {
  jsonReply,
  TOO_MANY_WAITING,
  textReply,
  withIndexHeaders,
} from '../../platform/http/consul-reply.ts'
import type { Api, Exchange, Handler } from '../../platform/http/exchange.ts'
import {
  BLOCKING,
  jsonContent,
  query,
  READ_CONSISTENCY,
  type ResponseDoc,
} from '../../platform/http/operation.ts'
import { isRefusal, type Refusal, type Reply, refuse } from '../../platform/http/reply.ts'
import { fallback, type RouteOf, route } from '../../platform/http/route.ts'
import { ALONE } from '../../server/http/fast/pipelining.ts'
import type { MemberStatus, NodeStatus } from '../../store/api/node-api.ts'
import { parseReadOptions } from './read-options.ts'
import { textErrorDoc } from './routes.ts'

/** `GET /v1/status/leader`: the leader's Raft address, or `""` while no leader is known. */
const getStatusLeader: Handler = async api => {
  const node = api.node.status()
  return jsonReply(node, { text: JSON.stringify(leaderAddress(node)) })
}

/** `GET /v1/status/peers`: the Raft addresses of all members. */
const getStatusPeers: Handler = async api => {
  const node = api.node.status()
  return jsonReply(node, { text: JSON.stringify(node.members.map(member => member.raftBind)) })
}

/** `GET /v1/agent/self`: only the fields that Consul's clients read when they connect. */
const getAgentSelf: Handler = async api => {
  const node = api.node.status()
  const { id } = node
  const own = node.members.find(member => member.id === id)
  const self = {
    Config: {
      Datacenter: DATACENTER,
      NodeName: id,
      Server: node.edge === undefined,
      Version: api.version,
      SessionTTLMin: 10_000_000_000,
    },
    Member:
      own === undefined
        ? { Name: id, Tags: { role: 'consul', dc: DATACENTER }, Status: ALIVE }
        : memberJson(own, node, api.version),
    Meta: {},
    Stats: { consul: { leader: String(node.leader === id), leader_addr: leaderAddress(node) } },
  }
  return jsonReply(node, { text: JSON.stringify(self) })
}

/** `GET /v1/agent/members`, for `consul members`. */
const getAgentMembers: Handler = async (api, { target }) => {
  const node = api.node.status()
  const all = node.members.map(member => memberJson(member, node, api.version))
  const members = applyFilter(all, target.query)
  if (isRefusal(members)) return members
  return jsonReply(node, { text: JSON.stringify(members) })
}

const getDatacenters: Handler = async api =>
  jsonReply(api.node.status(), { text: JSON.stringify([DATACENTER]) })

/** `GET /v1/catalog/services`: what a Consul cluster without registered services answers. */
const getServices: Handler = (api, exchange) =>
  catalogReply(api, exchange, () => {
    const services = applyNodeFilters([{ ServiceName: 'consul' }], exchange.target.query)
    if (isRefusal(services)) return services
    return services.length === 0 ? {} : { consul: [] }
  })

const getNodes: Handler = (api, exchange) =>
  catalogReply(api, exchange, ({ members }) => {
    const nodes = members.map(({ id, raftBind }) => {
      const { host } = splitAddress(raftBind)
      const TaggedAddresses = { lan: host, wan: host }
      const place = { ID: id, Node: id, Address: host, Datacenter: DATACENTER, TaggedAddresses }
      return { ...place, Meta: {}, CreateIndex: CATALOG_INDEX, ModifyIndex: CATALOG_INDEX }
    })
    return applyNodeFilters(nodes, exchange.target.query)
  })

/** `GET /v1/operator/raft/configuration`, for `consul operator raft list-peers`. */
const getRaftConfiguration: Handler = async api => {
  const node = api.node.status()
  const Servers = node.members.map(({ id, raftBind, role }) => ({
    ID: id,
    Node: id,
    Address: raftBind,
    Leader: id === node.leader,
    ProtocolVersion: '3',
    Voter: role === 'voter',
  }))
  return jsonReply(node, { text: JSON.stringify({ Servers, Index: 0 }) })
}

/** All other routes of Consul's API: services, health checks, ACLs and so on. */
const getUnsupported: Handler = async () =>
  refuse(
    501,
    'NOT_IMPLEMENTED',
    "this route of Consul's API is not supported; supported are kv, txn, session, status, and lists of members",
  )

/** Consul's codes for the state of a member. */
const ALIVE = 1
const FAILED = 4

function memberJson({ id, raftBind }: MemberStatus, node: NodeStatus, version: string): object {
  const { host, port } = splitAddress(raftBind)
  // `node.links` are this node's connections to the other members. An edge has no
  // such connections, so it shows all members as alive while it is ready itself.
  const isAlive = node.edge
    ? node.ready
    : id === node.id || node.links.some(link => link.peer === id && link.connected)
  return {
    Name: id,
    Addr: host,
    Port: port,
    // `consul members` prints the part of `build` before the colon in its Build column, and `vsn` in its Protocol
    // column.
    Tags: { role: 'consul', dc: DATACENTER, id, port: `${port}`, build: `${version}:`, vsn: '2' },
    Status: isAlive ? ALIVE : FAILED,
    ProtocolMin: 1,
    ProtocolMax: 5,
    ProtocolCur: 2,
    DelegateMin: 2,
    DelegateMax: 5,
    DelegateCur: 4,
  }
}

/** The catalog's index never changes. */
const CATALOG_INDEX = 1
/**
 * The key on which a blocking query of the catalog waits. No real key can have this name, so the
 * query waits until its timeout.
 */
const NEVER_CHANGES = { kind: 'key' as const, bytes: Buffer.of(0) }

/**
 * Responds to a read of the catalog. A blocking query always waits until its timeout, because a client that got an
 * immediate response would ask again in a tight loop.
 */
async function catalogReply(
  api: Api,
  exchange: Exchange,
  contentOf: (node: NodeStatus) => object | Refusal,
): Promise<Reply | Refusal> {
  const options = parseReadOptions(exchange)
  if (isRefusal(options)) return options

  // An invalid filter is refused before the wait.
  const contentBeforeWait = contentOf(api.node.status())
  if (isRefusal(contentBeforeWait)) return contentBeforeWait

  const { block } = options
  const waiting = { target: NEVER_CHANGES, block, incoming: exchange.incoming }
  const answer = await blockingRead(api, waiting, async () => ({ index: CATALOG_INDEX }))
  const node = api.node.status()
  if (answer === null) return textReply(TOO_MANY_WAITING, node)
  const reply = jsonReply(node, { text: JSON.stringify(contentOf(node)) })
  return withIndexHeaders(reply, node, { index: answer.index, applied: node.appliedIndex })
}

function leaderAddress({ members, leader }: NodeStatus): string {
  return members.find(({ id }) => id === leader)?.raftBind ?? ''
}

function splitAddress(address: string): { host: string; port: number } {
  const colon = address.lastIndexOf(':')
  return {
    host: address.slice(0, colon).replace(/^\[|\]$/g, ''),
    port: Number(address.slice(colon + 1)),
  }
}

const BAD_FILTER = textErrorDoc('The filter is not supported.')
const FILTER = query(
  'filter',
  'A comparison of one text field, such as Node == "node1".',
  z.string(),
)
const NODE_META = query(
  'node-meta',
  'Selects nodes by metadata. No node here has metadata, so the response is empty.',
  z.string(),
)
const TEXT_LIST = jsonContent(z.array(z.string()))
const OBJECTS = jsonContent(z.array(z.looseObject({})))
const OPEN = { permission: 'open', tag: 'consul', fast: ALONE } as const
const WITH_TOKEN = { ...OPEN, permission: 'token' } as const

function knownState(content: ReturnType<typeof jsonContent>): ResponseDoc {
  return { description: 'The state that this node knows.', content }
}

export const AGENT_ROUTES: readonly RouteOf<unknown>[] = [
  route('GET /v1/status/leader', {
    name: 'status-leader',
    ...OPEN,
    summary: "The leader's Raft address; an empty string while no leader is known.",
    responses: { 200: knownState(jsonContent(z.string())) },
    examples: [{ name: 'the leader', status: 200 }],
    raw: getStatusLeader,
  }),
  route('GET /v1/status/peers', {
    name: 'status-peers',
    ...OPEN,
    summary: 'The Raft addresses of all members.',
    responses: { 200: knownState(TEXT_LIST) },
    examples: [{ name: 'the members', status: 200 }],
    raw: getStatusPeers,
  }),
  route('GET /v1/agent/self', {
    name: 'agent-self',
    ...WITH_TOKEN,
    summary: "The fields that Consul's clients read when they connect.",
    responses: {
      200: knownState(
        jsonContent(z.looseObject({ Config: z.looseObject({ NodeName: z.string() }) })),
      ),
    },
    examples: [{ name: 'this node', status: 200 }],
    raw: getAgentSelf,
  }),
  route('GET /v1/agent/members', {
    name: 'agent-members',
    ...WITH_TOKEN,
    summary: 'The members, as `consul members` shows them.',
    parameters: [FILTER],
    responses: { 200: knownState(OBJECTS), 400: BAD_FILTER },
    examples: [{ name: 'agentMembers', status: 200 }],
    raw: getAgentMembers,
  }),
  route('GET /v1/catalog/datacenters', {
    name: 'datacenters',
    ...OPEN,
    summary: 'The names of the data centers: always `dc1`.',
    responses: { 200: knownState(TEXT_LIST) },
    examples: [{ name: 'datacenters', status: 200 }],
    raw: getDatacenters,
  }),
  route('GET /v1/catalog/services', {
    name: 'catalog',
    ...WITH_TOKEN,
    summary: 'A catalog without services.',
    parameters: [...BLOCKING, ...READ_CONSISTENCY, FILTER, NODE_META],
    responses: {
      400: BAD_FILTER,
      200: knownState(jsonContent(z.looseObject({ consul: z.array(z.string()).optional() }))),
    },
    examples: [{ name: 'services', status: 200 }],
    raw: getServices,
  }),
  route('GET /v1/catalog/nodes', {
    name: 'catalog',
    ...WITH_TOKEN,
    summary: 'The members, as nodes of a catalog.',
    parameters: [...BLOCKING, ...READ_CONSISTENCY, FILTER, NODE_META],
    responses: { 200: knownState(OBJECTS), 400: BAD_FILTER },
    examples: [{ name: 'nodes', status: 200 }],
    raw: getNodes,
  }),
  route('GET /v1/operator/raft/configuration', {
    name: 'raft-configuration',
    ...WITH_TOKEN,
    summary: 'The members, as `consul operator raft list-peers` shows them.',
    responses: {
      200: knownState(jsonContent(z.looseObject({ Servers: z.array(z.looseObject({})) }))),
    },
    examples: [{ name: 'raftConfiguration', status: 200 }],
    raw: getRaftConfiguration,
  }),
  fallback(CONSUL_PATHS, {
    name: 'elsewhere',
    permission: 'open',
    fast: ALONE,
    raw: getUnsupported,
  }),
]

// Applies Consul's query parameters `filter` and `node-meta` to the lists of members, nodes and
// services that `agent-routes.ts` returns.

/** Matches `Node == "node1"` or `Node != node1`. */
const COMPARISON = /^\s*([A-Za-z]+)\s*(==|!=)\s*(?:"([^"\\]*)"|`([^`]*)`|([A-Za-z0-9_]+))\s*$/

/**
 * Returns the items that `?filter=` selects. Only a comparison of one text field is supported. Other filters are
 * refused, because a client would mistake an unfiltered list for the result of its filter.
 */
function applyFilter(
  items: readonly object[],
  query: ReadonlyMap<string, string>,
): readonly object[] | Refusal {
  const filter = query.get('filter')
  if (!filter) return items

  // The value may be in double quotes, in backticks or bare, so one of three groups has it.
  const [, field = '', operator, ...texts] = COMPARISON.exec(filter) ?? []
  const operand = texts.find(text => text !== undefined)
  const values = items.map(item => new Map<string, unknown>(Object.entries(item)).get(field))
  const isTextField = values.length > 0 && values.every(value => typeof value === 'string')
  if (operand === undefined || !isTextField) {
    const detail = 'Invalid filter: only a single comparison is supported, such as Node == "node1"'
    return refuse(400, 'NOT_SUPPORTED', detail)
  }

  const selectsEqual = operator === '=='
  return items.filter((_, position) => (values[position] === operand) === selectsEqual)
}

/**
 * Like `applyFilter`, for nodes and services, which `?node-meta=` filters too. No node here has
 * metadata, so the result is empty if `?node-meta=` is given.
 */
function applyNodeFilters(
  items: readonly object[],
  query: ReadonlyMap<string, string>,
): readonly object[] | Refusal {
  const selected = applyFilter(items, query)
  return isRefusal(selected) || !query.get('node-meta') ? selected : []
}
