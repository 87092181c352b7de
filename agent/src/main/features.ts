/** The list of features. `features/feature.ts` says what a feature is. */

import { applyFeature } from '../fleet/features/apply/feature.ts'
import { CERTIFICATES } from '../fleet/features/certificates/feature.ts'
import { COMPILER } from '../fleet/features/compiler/feature.ts'
import {
  CONFIG_SYNC,
  createTrialControl,
  filesInHistory,
} from '../fleet/features/config-sync/feature.ts'
import { EXPLAIN } from '../fleet/features/explain/feature.ts'
import { HISTORY } from '../fleet/features/history/feature.ts'
import { LIMITS } from '../fleet/features/limits/feature.ts'
import { FLEET, sentReport } from '../fleet/features/overview/feature.ts'
import { POOLS } from '../fleet/features/pools/feature.ts'
import { ROLLOUTS } from '../fleet/features/rollouts/feature.ts'
import { rulesFeature } from '../fleet/features/rules/feature.ts'
import { SITES } from '../fleet/features/sites/feature.ts'
import { TRAFFIC } from '../fleet/features/traffic/feature.ts'
import { WEBHOOK } from '../fleet/features/webhook/feature.ts'
import { parsedOrNull } from '../shared/lib/parsed-or-null.ts'
import { parseHostPort } from '../shared/os/sockets.ts'
import { FleetAway } from '../store/boundary/fleet-away.ts'
import type { Fleet, Store } from '../store/boundary/interface.ts'
import { localCalls } from '../store/children/calls.ts'
import { reservedPrefixOf } from '../store/config/config.ts'
import { isLoopback } from '../store/config/cross-checks.ts'
import { BACKUP, BACKUP_SCHEDULE } from '../store/features/backup/feature.ts'
import { CLUSTER } from '../store/features/cluster/feature.ts'
import { CONSUL } from '../store/features/consul/feature.ts'
import { EDGE_READS } from '../store/features/edge-reads/feature.ts'
import { EDGES } from '../store/features/edges/feature.ts'
import { ENROLMENT, JOIN_TOKENS } from '../store/features/enrolment/feature.ts'
import { type Agent, type Feature, mount } from '../store/features/feature.ts'
import { KEY_FILE } from '../store/features/key-file/feature.ts'
import { KEY_VERSIONS } from '../store/features/key-versions/feature.ts'
import { KEYS } from '../store/features/keys/feature.ts'
import { OPERATORS } from '../store/features/operators/feature.ts'
import { FLEET_STATE, HEALTH, recorderFeature } from '../store/features/recorder/feature.ts'
import { ROTATION } from '../store/features/rotation/feature.ts'
import { SECURE } from '../store/features/secure/feature.ts'
import { STRICT } from '../store/features/strict/feature.ts'
import { TOKENS } from '../store/features/tokens/feature.ts'
import { TRACING } from '../store/features/tracing/feature.ts'
import { TWO_HOSTS } from '../store/features/two-hosts/feature.ts'
import { OWN_ROUTES } from '../store/http/own-routes.ts'
import { refuse } from '../store/http/reply.ts'
import type { HttpOptions } from '../store/http/server.ts'
import { factsOf, fleetOffersOf } from './fleet-offers.ts'
import { RULE_KINDS } from './rule-kinds.ts'
import { storeOffersOf } from './store-offers.ts'

/** In the order of the OpenAPI document, whose examples end with the one that turns tokens on. */
const FEATURES = {
  keys: KEYS,
  keyVersions: KEY_VERSIONS,
  consul: CONSUL,
  cluster: CLUSTER,
  edges: EDGES,
  twoHosts: TWO_HOSTS,
  fleet: FLEET,
  recorder: recorderFeature(sentReport),
  health: HEALTH,
  fleetState: FLEET_STATE,
  traffic: TRAFFIC,
  webhook: WEBHOOK,
  backup: BACKUP,
  backups: BACKUP_SCHEDULE,
  edgeReads: EDGE_READS,
  configSync: CONFIG_SYNC,
  enrolment: ENROLMENT,
  joinTokens: JOIN_TOKENS,
  rules: rulesFeature(RULE_KINDS),
  limits: LIMITS,
  pools: POOLS,
  certificates: CERTIFICATES,
  keyFile: KEY_FILE,
  compiler: COMPILER,
  sites: SITES,
  explain: EXPLAIN,
  tracing: TRACING,
  apply: applyFeature(RULE_KINDS),
  history: HISTORY,
  rollouts: ROLLOUTS,
  strict: STRICT,
  secure: SECURE,
  operators: OPERATORS,
  rotation: ROTATION,
  tokens: TOKENS,
}

/** An edge does not start these. Their routes say so. */
const FOR_MEMBERS: ReadonlySet<object> = new Set([
  BACKUP_SCHEDULE,
  ENROLMENT,
  JOIN_TOKENS,
  ROTATION,
  WEBHOOK,
])
const ON_AN_EDGE = refuse(409, 'ON_AN_EDGE', 'this node is an edge: run the command on a voter')

type Name = keyof typeof FEATURES
type Started<Of extends Name> = Awaited<ReturnType<NonNullable<(typeof FEATURES)[Of]['start']>>>

/** Null or missing: the feature is off. */
export type Services = { readonly [Of in Name]?: Started<Of> } & {
  readonly tokens: Started<'tokens'>
}

/** Starts each feature after those that it needs. */
export async function startFeatures(core: Omit<Agent, 'fleet'>): Promise<Required<Services>> {
  let started: Required<Services> | null = null
  const running = (): Required<Services> => {
    if (started === null) throw new FleetAway('it is starting')
    return started
  }
  const since = core.clock.wallMs()
  const fleet: Fleet = {
    ...localCalls(() => fleetOffersOf(running())),
    facts: () => started && factsOf(started),
    state: () => ({ state: 'running', since, restarts: 0, lastFailure: null, mayLead: true }),
  }
  const tokens = TOKENS.start({ ...core, fleet })
  const storeOffers = storeOffersOf(core, () => recorded.recorder)
  const store = localCalls(() => storeOffers)
  const memoryReadsState = (): string | null => edgeReads?.status().state ?? null
  const agent = { ...core, fleet, tokens, store, memoryReadsState }
  const start = starterOf(agent)
  const excludedPrefix = reservedPrefixOf(agent.config)
  const edgeReads = await start(EDGE_READS, { tokens: tokens.source, excludedPrefix })
  const configSync = await start(CONFIG_SYNC, undefined)
  const rules = await start(FEATURES.rules, undefined)
  const certificates = await start(CERTIFICATES, { rules })
  const compiler = await start(COMPILER, {
    rules,
    certificates: certificates?.certificates.gateway.source ?? null,
    certificateProblems: () => certificates?.sites.gatewayProblems() ?? [],
  })
  const limits = await start(LIMITS, rules)
  const upkeep = await startUpkeep(agent, tokens)
  const gateway = compiler?.gateways.local ?? null
  const pools = await start(POOLS, { book: rules, gateway })
  const traffic = await start(TRAFFIC, {
    rules,
    gateway,
    localChecks: pools?.localChecks ?? null,
    certificates: certificates?.sites ?? null,
  })
  const trials = configSync && createTrialControl(configSync.revisions)
  const explain = await start(EXPLAIN, {
    rules,
    gateway,
    certificates: certificates?.sites,
    buckets: limits?.buckets,
    traffic,
  })
  const replay = explain?.replay ?? null
  const rollouts = await start(ROLLOUTS, { rules, traffic, gateway, trials, replay })
  const services = {
    tokens,
    traffic,
    edgeReads,
    configSync,
    rules,
    limits,
    rollouts,
    explain,
    sites: await start(SITES, {
      pools,
      rules,
      gateways: compiler?.gateways ?? null,
      certificates: certificates?.sites ?? null,
      traffic,
    }),
    keys: await start(KEYS, undefined),
    keyVersions: await start(KEY_VERSIONS, undefined),
    apply: await start(FEATURES.apply, { rules, certificates: certificates?.sites ?? null }),
    history: await start(HISTORY, {
      rules,
      others: configSync ? [filesInHistory(configSync)] : [],
    }),
    ...upkeep,
    consul: null,
    strict: null,
    ...(await startMembership(agent)),
    tracing: await start(TRACING, undefined),
    certificates,
    compiler,
    pools,
  }
  const recorded = startRecorder(agent, services)
  started = { ...services, ...recorded, ...(await startMonitoring(agent, services)) }
  return started
}

/** The store's features that report its own state and problems. */
function startRecorder(
  agent: Agent,
  services: Pick<
    Required<Services>,
    'edgeReads' | 'secure' | 'operators' | 'rotation' | 'backups' | 'twoHosts'
  >,
) {
  const recorder = FEATURES.recorder.start(agent, {
    edgeCache: services.edgeReads,
    problems: () => ({
      openings: services.secure?.problems(),
      operators: services.operators?.problems(),
      secrets: services.rotation?.problems(),
      backups: services.backups?.problems(),
      takeover: services.twoHosts?.lookout?.problems(),
    }),
  })
  return { recorder, health: recorder, fleetState: recorder }
}

/** The fleet's features that show and post the problems of all members. */
async function startMonitoring(
  agent: Agent & Store,
  services: Pick<
    Required<Services>,
    'rules' | 'certificates' | 'configSync' | 'compiler' | 'traffic' | 'rollouts'
  >,
) {
  const { configSync, certificates } = services
  let webhook: Required<Services>['webhook'] = null
  const fleet = FLEET.start(agent, {
    groups: services.rules?.groups ?? null,
    configSync: configSync?.withoutNginx ? null : (configSync?.tracker ?? null),
    rules: services.compiler?.gateways.local ?? null,
    visitors: services.traffic?.monitor ?? null,
    problems: () => ({
      rollouts: services.rollouts?.problems(),
      webhook: webhook?.problems(),
      certificates: certificates?.certificates.problems(),
    }),
  })
  webhook = await starterOf(agent)(WEBHOOK, { fleet })
  return { fleet, webhook }
}

function starterOf(agent: Agent & Store) {
  return async <Service, Needs>(feature: Feature<Service, Needs, Agent & Store>, needs: Needs) =>
    agent.edge && FOR_MEMBERS.has(feature) ? null : ((await feature.start?.(agent, needs)) ?? null)
}

/** The features that say which hosts belong to the cluster. */
async function startMembership(agent: Agent & Store) {
  const start = starterOf(agent)
  const edges = EDGES.start(agent)
  return {
    edges,
    cluster: await start(CLUSTER, edges.registry.roster),
    enrolment: await start(ENROLMENT, edges.registry),
    joinTokens: await start(JOIN_TOKENS, edges.registry),
  }
}

/** The features that guard the cluster's secrets and data. */
async function startUpkeep(agent: Agent & Store, tokens: Services['tokens']) {
  const start = starterOf(agent)
  const hasTokens = (): boolean => parsedOrNull(() => tokens.enabled) ?? true
  const operators = OPERATORS.start(agent, hasTokens)
  const secure = SECURE.start(agent, () => ({
    hasTokens: hasTokens(),
    hasReplicas: agent.node.status().members.some(({ role }) => role === 'edge'),
    isReachable: !isLoopback(parseHostPort(agent.config.server.listen)?.host ?? ''),
    followsOpenKey: agent.fleet.facts()?.followsOpenKey ?? false,
  }))
  const rotation = await start(ROTATION, tokens)
  const backup = await start(BACKUP, undefined)
  const backups = await start(BACKUP_SCHEDULE, backup)
  return {
    keyFile: KEY_FILE.start(agent),
    secure,
    operators,
    rotation,
    backup,
    backups,
    twoHosts: await start(TWO_HOSTS, undefined),
  }
}

/** What the HTTP server gets of the features. */
export function mountFeatures(
  services: Services,
  isEdge = false,
): Required<Pick<HttpOptions, 'features' | 'acl' | 'tracer' | 'clientRequests'>> {
  const features = Object.entries(FEATURES).map(([name, feature]) => {
    const here = isEdge && FOR_MEMBERS.has(feature) ? { ...feature, off: ON_AN_EDGE } : feature
    return mount(here as Feature<unknown, never, never>, services[name as Name] ?? null)
  })
  return {
    features: [...features, mount({ routes: OWN_ROUTES }, null)],
    acl: services.tokens,
    tracer: services.tracing ?? null,
    clientRequests: services.recorder?.requests ?? null,
  }
}
