/**
 * The routes that change single backends of a pool. With `register` and `deregister`, a backend
 * joins a pool, renews its registration and leaves; `raft-nginx pool register` calls them. With
 * `state`, a client drains backends, takes them down or puts them back. All three routes run on the
 * leader, and `registry.enqueue` runs their writes one at a time.
 */

import { THROUGH_GATEWAY } from '../../platform/http/operation.ts'
import { isRefusal, type Refusal, type Reply, refuse } from '../../platform/http/reply.ts'
import { FOR_ADMINS, type Request, type RouteOf, route } from '../../platform/http/route.ts'
import { WITH_STRICT_MODE } from '../../platform/http/strict-mode.ts'
import { catchUp } from '../../platform/records.ts'
import type { GuardSelection } from '../changes/guards/guard-run.ts'
import { authorOf, writeRules } from '../changes/requests.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import {
  DEREGISTER_PATH,
  deregistered,
  deregistration,
  REGISTER_PATH,
  type Registered,
  type Registration,
  registered,
  registration as registrationBody,
  STATE_PATH,
  type StateChange,
  stateChange,
  TTL_MS_DEFAULT,
} from '../model/pools/api-types.ts'
import { type RuleChange, rulesChanged } from '../model/rules/api-types.ts'
import { normalizeAddress, REGISTERED_ADDRESS } from './addresses.ts'
import { registeredChange, ruleChangesForBackends, withRegistered } from './backends.ts'
import { POOL } from './kinds.ts'
import { type Registry, registrationChanges } from './registry.ts'

interface Service {
  readonly book: RuleBook
  /** Tracks the lifetimes of registrations, and reads a pool's rules. */
  readonly registry: Registry
}

/**
 * The options of all three routes. `scoped` admits an admin, or a token with scopes such as
 * `pool:shop`, which the handler must check.
 * `THROUGH_GATEWAY` documents the 403 for a request that has come through nginx.
 */
const ON_LEADER = {
  ...FOR_ADMINS,
  permission: 'scoped',
  needsKeys: true,
  on: 'leader',
  tag: 'cluster',
  responses: {
    ...THROUGH_GATEWAY,
    409: {
      description:
        "The pool was changed meanwhile, a guard refuses the change, or nginx's memory is full.",
    },
    503: { description: 'There is no leader; nothing was changed.' },
    504: { description: 'Not committed in time. Send the request again.' },
  },
} as const

const NO_GUARDS: GuardSelection = { isExclusive: true, confirm: false }
const EXAMPLE = { pool: 'workers', address: '192.0.2.8:80' }

export const BACKEND_ROUTES: readonly RouteOf<Service>[] = [
  route(`POST ${REGISTER_PATH}`, {
    ...ON_LEADER,
    name: 'pools-register',
    summary: 'Register a backend in a pool for a limited time, or renew its registration.',
    body: { schema: registrationBody.extend({ address: REGISTERED_ADDRESS }) },
    reply: { description: 'The backend is in the pool.', schema: registered },
    examples: [
      { name: 'for a minute', body: { ...EXAMPLE, ttlMs: 60_000 }, status: 200 },
      { name: 'without a port', body: { ...EXAMPLE, address: '192.0.2.8' }, status: 400 },
    ],
    handle: register,
  }),
  route(`POST ${STATE_PATH}`, {
    ...ON_LEADER,
    name: 'pools-state',
    ...WITH_STRICT_MODE,
    // The web page may call this route.
    forPage: true,
    summary: 'Drain backends of a pool, take them down, or put them back.',
    body: { schema: stateChange },
    reply: { description: 'The change is committed.', schema: rulesChanged },
    examples: [
      {
        name: 'drain',
        target: `${STATE_PATH}?force=true`,
        body: { pool: EXAMPLE.pool, servers: [EXAMPLE.address], state: 'drain' },
        status: 200,
      },
    ],
    handle: (service: Service, request) =>
      service.registry.enqueue(() => setState(service, request)),
  }),
  route(`POST ${DEREGISTER_PATH}`, {
    ...ON_LEADER,
    name: 'pools-deregister',
    summary: 'Take a registered backend out of its pool. Its running requests go on.',
    body: { schema: deregistration.extend({ address: REGISTERED_ADDRESS }) },
    reply: { description: 'The backend is not registered any more.', schema: deregistered },
    examples: [{ name: 'a backend', body: EXAMPLE, status: 200 }],
    async handle(service, request) {
      const { pool, address } = request.body
      const refusal = checkScope(request, pool)
      if (refusal !== null) return refusal
      return service.registry.enqueue(async () => {
        // `catchUp` waits until this node has applied every acknowledged write.
        await catchUp(request.api.node)
        const { registered: stored } = await service.registry.readPoolRules(pool)
        const backends = stored.rule?.servers ?? []
        const remaining = backends.filter(backend => backend.address !== address)
        if (remaining.length === backends.length) return { wasRegistered: false }
        const changes = [registeredChange(pool, stored, remaining)]
        return (await tryWrite(service, request, changes)) ?? { wasRegistered: true }
      })
    },
  }),
]

type RequestOrigin = Pick<Request, 'api' | 'caller' | 'incoming' | 'target'>

/**
 * Refuses a token that has no rights to the pool. Scopes are normally checked when a rule is
 * written, but a renewal writes nothing.
 */
function checkScope({ caller }: RequestOrigin, pool: string): Refusal | null {
  const rights = caller.rights()
  if (isRefusal(rights)) return rights
  if (rights.unrestricted || rights.scopes.covers(POOL.name, pool)) return null
  return refuse(403, 'FORBIDDEN', rights.scopes.lacking(`pool:${pool}`))
}

/** Writes the changes without guards, since a backend that stops must be able to leave. Returns null on success, and otherwise the response for the client. */
async function tryWrite(
  { book }: Service,
  origin: RequestOrigin,
  changes: RuleChange[],
): Promise<Reply | Refusal | null> {
  const result = await writeRules(book, { ...origin, body: { changes, guards: NO_GUARDS } })
  return 'written' in result ? null : result
}

async function register(
  service: Service,
  request: Request<Registration>,
): Promise<Registered | Reply | Refusal> {
  const { registry } = service
  const { pool, address, weight = 1, backup, ttlMs = TTL_MS_DEFAULT } = request.body
  const refusal = checkScope(request, pool)
  if (refusal !== null) return refusal

  registry.renew(pool, address)
  await catchUp(request.api.node)

  const plan = async () => {
    const stored = await registry.readPoolRules(pool)
    const old = stored.registered.rule?.servers.find(backend => backend.address === address)
    const requested = { address, weight, ttlMs, ...(backup && { backup }) }
    const changes = registrationChanges(stored, requested)
    return { changes, reply: { isNew: old === undefined, state: old?.state ?? 'up', ttlMs } }
  }

  // A renewal changes no rule, so it need not wait in the queue of writes. Any other registration
  // is planned again in the queue, because the rules may have changed by then.
  const renewal = await plan()
  if (renewal.changes.length === 0) return renewal.reply
  return registry.enqueue(async () => {
    const { changes, reply } = await plan()
    return (await tryWrite(service, request, changes)) ?? reply
  })
}

async function setState({ book, registry }: Service, request: Request<StateChange>) {
  const { pool: id, state } = request.body
  await catchUp(request.api.node)
  const stored = await registry.readPoolRules(id)
  const { rule, index } = stored.pool
  // `rights()` is null for a caller whom no scopes limit.
  const mayChange = rule !== undefined && authorOf(request).rights()?.owns(POOL, id, rule) !== false
  if (!mayChange)
    return checkScope(request, id) ?? refuse(400, 'BAD_RULE', `there is no pool ${id}`)

  const { servers } = withRegistered(rule, stored.registered.rule)
  const addresses = request.body.servers.map(normalizeAddress)
  const unknown = addresses.find(name => !servers.some(backend => backend.address === name))
  if (unknown !== undefined)
    return refuse(400, 'BAD_RULE', `the pool ${id} has no backend ${JSON.stringify(unknown)}`)

  const after = servers.map(backend =>
    addresses.includes(backend.address) ? { ...backend, state } : backend,
  )
  // The listed backends go into the rule `pool`, and the others into the rule `registered`.
  const changes = ruleChangesForBackends({ ...stored, pool: { rule, index } }, after)
  return writeRules(book, { ...request, body: { changes } })
}
