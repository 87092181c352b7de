/**
 * Starts the feature that makes rate limits count over all gateways. While there are rules, it
 * exchanges the usage of limits and the hits of all rules with the other agents; counts.ts has the
 * overview. This file connects that exchange to the metrics and to the `RuleBook`, which holds the
 * cluster's rules. limit.ts defines the rule itself.
 */

import { untilStopping } from '../../platform/feature.ts'
import type { Metrics } from '../../platform/metrics.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import type { Feature } from '../feature.ts'
import { CountExchange, NginxCounters } from './counts.ts'
import { registerEdgeHitsQuery } from './hit-counts.ts'
import { bucketParametersOf, type KnownLimit, LIMIT, type Limit } from './limit.ts'

type LimitCounts = Pick<CountExchange, 'hits' | 'buckets' | 'crowding' | 'silentMembers'>

export const LIMITS: Feature<LimitCounts, RuleBook | null> = {
  routes: [],
  start(agent, rules) {
    if (rules === null) return null
    const { config, node, peers, tree, clock, logger } = agent
    // `socket` is the unix socket through which the agent reaches nginx's shared memory.
    const { socket } = config.edge
    const kinds = new Map(rules.kinds.map(kind => [kind.name, kind]))
    const counts = new CountExchange({
      nginx: socket === null ? null : new NginxCounters(socket),
      // `rules.here` has the rules that this gateway applies, including those of a rollout.
      // `rules.all` has the stored rules.
      findRule: (name, id) => {
        const kind = kinds.get(name)
        return kind && (rules.here.all(kind).get(id) ?? rules.all(kind).get(id))
      },
      // Passes on the number of requests that nginx has served since the last collection.
      onRequests: requests => rules.nginx?.countRequests(requests),
      peers: () =>
        node
          .status()
          .members.map(({ id }) => id)
          .filter(id => id !== config.nodeId),
      followers: () => {
        const { members, leader } = node.status()
        const voters = members.filter(({ role }) => role === 'voter').map(({ id }) => id)
        return voters.filter(id => id !== leader && id !== config.nodeId)
      },
      // A member with `withoutNginx` only votes, and serves no visitors.
      isGateway: member => !node.status().members.find(({ id }) => id === member)?.withoutNginx,
      tree,
      notify: (to, notice) => peers.notify(to, notice),
      clock,
      logger,
    })

    // A notice is a message between members that gets no response.
    peers.onNotice((from, notice) => counts.onNotice(from, notice))
    const edgeHits = registerEdgeHitsQuery(agent.gather, () => counts.hits.own)

    // The rule book shows these figures in its lists and its status. A member is *silent* if its
    // counts do not arrive. A limit is *crowded* if nginx has no memory left to count new visitors
    // for it.
    rules.hitsOf = (kind, id) => counts.hits.totalOnMembers(kind, id)
    rules.addHits = hits => counts.hits.addOwn(hits)
    rules.hitsOfEdges = edgeHits
    rules.silentMembers = () => counts.silentMembers
    rules.crowdedLimits = () => counts.crowding.limits

    // `rules.staged` has the writes of a running rollout. They may contain limits that are not
    // stored yet.
    let seenStagedWrites: unknown = null
    const onRulesChanged = (changed?: ReadonlySet<string>) => {
      const mayHaveNewLimits = changed === undefined || changed.has(LIMIT.name)
      if (mayHaveNewLimits || seenStagedWrites !== rules.staged.writes)
        counts.edges.setLimits(knownLimits(rules))
      seenStagedWrites = rules.staged.writes
      // A member starts to exchange counts as soon as the cluster has any rule, even one that this
      // gateway does not apply. Otherwise it would send no reports, and the other members would
      // warn that its counts are missing.
      const hasRules =
        rules.staged.current !== null || rules.kinds.some(kind => rules.all(kind).size > 0)
      counts.onRulesChanged({ hasRules, hasLimits: rules.here.all(LIMIT).size > 0 })
    }

    onRulesChanged()
    untilStopping(agent, rules.onChange(onRulesChanged), () => counts.stop())
    return counts
  },
  metrics: addMetrics,
}

/**
 * Returns the stored limits and the limits of a running rollout. A limit keeps a counter ("bucket")
 * for each visitor. The keys of one limit's buckets share a prefix, and the returned map is keyed
 * by that prefix. Limits for other groups of gateways are included, because this host may have to
 * pass on the counts of such gateways.
 */
function knownLimits(rules: RuleBook): Map<string, KnownLimit> {
  const staged = [...rules.staged.idsOf(LIMIT.name)].flatMap(id => {
    const limit = rules.staged.writes.get(`${LIMIT.name}/${id}`)
    return limit ? [[id, limit as Limit] as const] : []
  })
  // `isHere` says whether this gateway applies the limit, and `isFor` whether the named gateway
  // does.
  const entriesOf = (limits: Iterable<readonly [string, Limit]>, isHere: boolean) =>
    Array.from(limits, ([id, limit]): [string, KnownLimit] => {
      const { prefix, ...rate } = bucketParametersOf(id, limit)
      return [
        prefix,
        { ...rate, isHere, isFor: gateway => rules.groups.isIn(gateway, limit.group) },
      ]
    })
  return new Map([
    ...entriesOf([...staged, ...rules.all(LIMIT)], false),
    ...entriesOf(rules.here.all(LIMIT), true),
  ])
}

function addMetrics({ hits, buckets, crowding, silentMembers }: LimitCounts, into: Metrics): void {
  into.counters(
    {
      name: 'rule_hits_total',
      help: 'Requests to this gateway on which a rule has acted, or that a count-only rule has matched.',
      labels: ['kind', 'rule', 'dry_run'],
    },
    [...hits.series()].map(({ kind, id, dryRun, hits }) => [
      hits,
      { kind, rule: id || '(others)', dry_run: String(dryRun) },
    ]),
  )

  const silent =
    'Members whose requests the rate limits of this gateway do not count, because no counts arrive from them.'
  into.gauge('limit_silent_members', silent, silentMembers.length)
  const pairs = 'Pairs of rate limit and visitor that this agent keeps track of.'
  into.gauge('limit_buckets', pairs, buckets.size)
  const evicted =
    'Buckets that this agent forgot early, because there were too many. nginx keeps them.'
  into.counter('limit_buckets_evicted_total', evicted, buckets.evicted)
  const crowded = 'Requests of new visitors for whom this gateway had no room in its memory.'
  into.counter('limit_no_room_total', crowded, crowding.refused)
  if (crowding.freeBytes === undefined) return
  const free = "Free memory for the visitors of rate limits in this gateway's nginx."
  into.gauge('limit_memory_free_bytes', free, crowding.freeBytes)
}
