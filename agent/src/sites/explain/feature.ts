/**
 * The agent's side of `raft-nginx explain`: the route that predicts how a gateway would handle a
 * request. This file collects the gateway's current rules and state into a `World`; explain.ts
 * makes the prediction, and has the overview.
 *
 * The feature also starts the replay (replay.ts), which tells the author of a change which recent
 * requests the change would affect.
 */

import type { z } from 'zod'
import type { Gather } from '../../platform/gather/gather.ts'
import { isRefusal, type Refusal, refuse } from '../../platform/http/reply.ts'
import { FOR_ADMINS, type Request, route } from '../../platform/http/route.ts'
import { BadFields } from '../../types/field-errors.ts'
import type { SiteCertificateReconciler } from '../certificates/feature.ts'
import { authorOf } from '../changes/requests.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import type { LocalGateway } from '../compiler/agent/feature.ts'
import type { Agent, Feature } from '../feature.ts'
import { EXPLAIN_PATH, type Explanation, explainRequest, explanation } from '../model/explain.ts'
import { hasReached } from '../model/gateways/progress.ts'
import { obstacleOf } from '../model/gateways/state.ts'
import { maskSecrets, maskUrl } from '../model/sites/secrets.ts'
import type { Site } from '../model/sites/site.ts'
import { isStream } from '../model/sites/streams.ts'
import { backendsOfPool } from '../pools/feature.ts'
import type { FleetTraffic } from '../traffic/feature.ts'
import { Replay } from './replay.ts'
import { replayGuard } from './replay-guard.ts'
import { parseVisit } from './visit.ts'
import type { World } from './world.ts'

export { REPLAYED_CHANGES_MAX, REPLAYED_KINDS } from './replay.ts'
export { type Impact, impactText, redactedImpactText } from './replay-text.ts'
export type { Replay }

/** The timeout for catching up with the leader. */
const READ_BARRIER_MS = 1_000
/** The timeout for the compiler's list of the operator's own `server` blocks. */
const COMPILER_MS = 5_000
/** The timeout for an edge's response. The edge itself may wait for both timeouts above. */
const EDGE_MS = READ_BARRIER_MS + COMPILER_MS + 2_000

export interface Needs {
  // `gateway` reports on this host's nginx, and `certificates` knows the certificates that it
  // serves.
  readonly rules: RuleBook
  readonly gateway: LocalGateway
  readonly certificates: SiteCertificateReconciler
  /** The buckets of rate limits. `debtOf` returns the milliseconds until a bucket has drained. */
  readonly buckets: { debtOf(key: string, now: number): number }
}

type Service = Needs & { readonly agent: Agent; readonly replay: Replay | null }
/** The services as `start` gets them. A service is missing if its feature is off. */
type StartServices = { [Name in keyof Needs]: Needs[Name] | null | undefined } & {
  readonly traffic: FleetTraffic | null
}

export const EXPLAIN: Feature<Service, StartServices> = {
  routes: [
    route(`POST ${EXPLAIN_PATH}`, {
      ...FOR_ADMINS,
      name: 'explain',
      permission: 'monitor',
      // The route needs the key-value state machine, and the web page may call it.
      needsKeys: true,
      forPage: true,
      tag: 'cluster',
      summary:
        "Predict how this node's gateway would handle a request. Nothing is sent, counted or changed.",
      body: { schema: explainRequest },
      reply: {
        description: 'The prediction, even if the request would be refused.',
        schema: explanation,
      },
      responses: {
        400: { description: 'The URL, the address or a header is malformed.' },
        409: { description: 'The named edge does not exist, or does not respond.' },
      },
      examples: [
        {
          name: 'a login',
          body: { url: 'https://shop.example/login', from: '203.0.113.9' },
          status: 200,
        },
        { name: 'no URL', body: { url: '/login' }, status: 400 },
      ],
      async handle(service: Service, request) {
        const result = await predict(service, request)
        const seesSecrets = authorOf(request).rights() === null
        return isRefusal(result) || seesSecrets ? result : withoutRedirectQuery(result)
      },
    }),
  ],
  start(agent, { rules, gateway, certificates, buckets, traffic }) {
    if (!rules || !gateway || !certificates || !buckets) return null
    const { clock, logger } = agent
    const replay = traffic && new Replay({ book: rules, traffic, clock, logger })
    if (replay) rules.addGuards([replayGuard(replay)])

    return { agent, rules, gateway, certificates, buckets, replay }
  },
  off: refuse(501, 'NO_KEYS', 'explain needs the key-value state machine'),
}

async function predict(
  service: Service,
  { api, body: { gateway, ...body } }: Request<z.output<typeof explainRequest>>,
): Promise<Explanation | Refusal> {
  if (gateway !== undefined && gateway !== service.agent.config.nodeId)
    return askEdge(service.agent.gather, gateway, body)
  try {
    // These files are loaded at their first use. A `tcp://` or `udp://` URL describes a
    // connection, and any other URL describes an HTTP request.
    const { parseConnectionUrl, explainConnection } = await import('./stream-steps.ts')
    const { explain } = await import('./explain.ts')
    // `parseVisit` parses the description of an HTTP request.
    const subject = parseConnectionUrl(body) ?? parseVisit(body)
    await api.node.readBarrier(READ_BARRIER_MS)
    const world = await collectWorld(service)
    return 'transport' in subject ? explainConnection(world, subject) : explain(world, subject)
  } catch (error) {
    if (error instanceof BadFields)
      return { ...refuse(400, 'BAD_REQUEST', error.message), errors: error.errors }
    throw error
  }
}

/** Hides the query of a redirect's target, unless it is only that of the visitor's own URL. */
function withoutRedirectQuery(whole: Explanation): Explanation {
  const { url, steps, outcome } = whole
  const { location } = outcome
  const queryOf = (text: string) => /\?[^#]*/.exec(text)?.[0]
  if (location === null || queryOf(location) === queryOf(url)) return whole
  const mask = (text: string): string => text.replaceAll(location, () => maskUrl(location))
  return {
    ...whole,
    steps: steps.map(step => ({ ...step, text: mask(step.text) })),
    outcome: { ...outcome, location: mask(location), text: mask(outcome.text) },
  }
}

/**
 * Forwards the query to an edge, a gateway that is not a Raft member. A query for a member is refused, because members
 * do not accept requests for this route from each other.
 */
async function askEdge(gather: Gather, name: string, body: object): Promise<Explanation | Refusal> {
  const request = {
    method: 'POST',
    path: EXPLAIN_PATH,
    body,
    timeoutMs: EDGE_MS,
    parse: explanation.parse,
  } as const
  const outcome = gather.roleOf(name) === 'edge' ? await gather.ask(name, request) : null
  if (outcome === null)
    return refuse(409, 'CONFLICT', `there is no edge ${name}; to ask a member, use --endpoint`)
  // If the edge has given no result, `silence` says why.
  if (outcome.silence === null) return outcome.value
  const { status, detail } = outcome.silence
  return status === 400
    ? refuse(400, 'BAD_REQUEST', detail)
    : refuse(409, 'MEMBER_SILENT', `${name} does not answer: ${detail}`)
}

/** Collects the current rules and state of this node's gateway. */
async function collectWorld(service: Service): Promise<World> {
  const { agent, rules, gateway, certificates, buckets } = service
  const ownServers = await gateway.ownServers(AbortSignal.timeout(COMPILER_MS))
  await certificates.refresh()
  const ruleSet = await rules.current()
  const report = gateway.report()

  // `rules.here` has the rules that apply on this gateway. The stored rules also include the sites
  // that are switched off or limited to other groups. A "stream" is a TCP or UDP site.
  const kindOf = (name: string) => rules.kinds.find(kind => kind.name === name)
  const kind = kindOf('site')
  const stored = [...(kind ? ruleSet.stored(kind) : [])].map(
    ([id, { rule }]) => [id, rule as Site] as const,
  )
  const servedSites = new Map<string, Site>(kind && rules.here.all(kind))
  const sitesHere = [...stored.filter(([, { off }]) => off), ...servedSites]

  const { nodeId } = agent.config
  const staged = rules.staged.current
  // A kind of rule that has a `step` is applied to every request. `steps` lists the names of those kinds, in the order
  // in which they are applied.
  const steps = rules.kinds
    .flatMap(({ name, step }) => (step ? { name, order: step.order } : []))
    .sort((a, b) => a.order - b.order)
    .map(({ name }) => name)
  const isBehind = !hasReached(report, { index: rules.index, reloadIndex: rules.index })
  const cause = obstacleOf(report) || 'they are being applied'
  return {
    gateway: nodeId,
    ports: agent.config.sites,
    ownServers,
    steps,
    sites: new Map(sitesHere.filter(([, site]) => !isStream(site))),
    streams: new Map(sitesHere.filter(([, site]) => isStream(site))),
    otherSites: new Map(
      stored.filter(([id, { off, group }]) => group && !off && !servedSites.has(id)),
    ),
    groups: rules.groups.groupsOf(nodeId),
    rollout: staged && { id: staged.id, isHere: staged.gateways.includes(nodeId) },
    siteProblems: report.siteProblems ?? [],
    snippetSites: gateway.snippetSites?.(),
    // `lag` is a warning that nginx is behind the stored rules.
    lag: isBehind
      ? `this result is based on the stored rules, which nginx may not have yet: ${cause}`
      : null,
    rule(kindName, id) {
      const kind = kindOf(kindName)
      const rule = kind && rules.here.all(kind).get(id)
      return kind && rule ? { rule, summary: kind.summary(maskSecrets(rule), id) } : null
    },
    // Returns the id of an `allow` or `deny` rule that covers the address, and is not count-only
    // (`dryRun`).
    listed(kindName, address) {
      const kind = kindOf(kindName)
      const covers = kind?.covering?.(address)
      for (const [id, { dryRun }] of kind ? rules.here.all(kind) : [])
        if (!dryRun && covers?.(id)) return id
      return undefined
    },
    // In nginx's shared memory, the row `#` lists the kinds of rule that the script applies.
    row: name =>
      name === '#'
        ? steps.join(' ')
        : rules.kinds
            .map(kind => ruleSet.rowsOf(kind).rows.get(name))
            .find(text => text !== undefined),
    debtOf: key => buckets.debtOf(key, agent.clock.now()),
    serversOf: pool => backendsOfPool(rules.here, pool),
    certificateFor: host => certificates.servedFor(host),
    certificateOf: (id, site) => certificates.stateOf(id, site).summary,
  }
}
