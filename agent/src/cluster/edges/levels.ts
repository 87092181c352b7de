/**
 * Finds out the highest feature level that all edges support. A feature level is a number that says which kinds of log
 * entries a node can read. The leader never raises the cluster's level above the edges' level
 * (store/node/feature-levels.ts).
 *
 * While the cluster is below this release's level (`FEATURE_LEVEL`), the leader regularly asks all
 * edges (a survey), and stores their levels in the roster, the list of edges. Because the levels
 * are stored, an edge that was upgraded and then switched off does not block the new level, even
 * after an election.
 *
 * The level must never rise while the roster has an edge that was last seen with an older release.
 */

import { z } from 'zod'
import type { Cancel } from '../../lib/os/clock.ts'
import { oneAtATime, withoutOverlap } from '../../lib/os/one-at-a-time.ts'
import { namesText } from '../../lib/pure/format.ts'
import { byRole, type Query } from '../../platform/gather/topic.ts'
import { catchUp } from '../../platform/records.ts'
import { FEATURE_LEVEL } from '../../raft/configuration.ts'
import type { EdgeRegistry } from '../../server/edges/roster/registry.ts'
import { levelOf } from '../../server/edges/roster/roster.ts'
import type { Agent } from '../../server/feature.ts'

const SURVEY_EVERY_MS = 5_000
const TIMEOUT_MS = 3_000
const LEVEL = z.int().min(0).max(1_000)

export interface EdgeLevelOptions extends Pick<Agent, 'clock' | 'logger'> {
  readonly node: Pick<Agent['node'], 'status' | 'readBarrier'>
  readonly gather: Pick<Agent['gather'], 'topic'>
  readonly registry: Pick<EdgeRegistry, 'roster' | 'recordLevels'>
}

export class EdgeLevels {
  readonly #options: EdgeLevelOptions
  readonly #askEdges: Query<null, number>
  readonly #surveyQueue = oneAtATime()
  #loggedEdges = ''

  /**
   * Registers the survey's question. Every host needs an instance of this class, not only the
   * leader, since edges answer it and merge the answers of their children.
   */
  constructor(options: EdgeLevelOptions) {
    this.#options = options
    // `gather.topic` defines a query of all gateways. `own` gives this host's answer, and `value`
    // parses the answer of an edge. The question itself has no content.
    this.#askEdges = options.gather.topic<null, number>({
      own: () => FEATURE_LEVEL,
      edges: {
        name: 'feature-level',
        timeoutMs: TIMEOUT_MS,
        question: () => null,
        value: json => LEVEL.parse(json),
      },
    })
  }

  /**
   * Starts the regular surveys on a member. They end by themselves when the cluster has this
   * release's level.
   */
  startSurveys(): Cancel {
    const { node, clock, logger } = this.#options
    const problem =
      'cannot record which features the edges support, so features of a new release stay off for now; the leader will try again'
    const survey = withoutOverlap(() => this.survey().catch(err => logger.warn({ err }, problem)))
    const stop = clock.every(SURVEY_EVERY_MS, () => {
      const { role, featureLevel } = node.status()
      if (featureLevel >= FEATURE_LEVEL) stop()
      else if (role === 'leader') survey()
    })
    return stop
  }

  /**
   * Returns the highest level that all edges can read. Runs on the leader.
   * @throws WriteFailed
   */
  async highestReadableLevel(): Promise<number> {
    await catchUp(this.#options.node)
    // If the recorded levels would let the cluster's level rise, ask the edges once more. An edge
    // may have been downgraded since the last survey.
    if (this.#lowestRecorded() > this.#options.node.status().featureLevel) await this.survey()
    return this.#lowestRecorded()
  }

  /**
   * Asks the edges, and records the levels that have changed. Runs on the leader.
   * @throws WriteFailed
   */
  survey(): Promise<void> {
    return this.#surveyQueue(async () => {
      const { registry } = this.#options
      if (registry.roster.size === 0) return

      const edges = [...registry.roster.all().values()]
      // Only the edges' responses count. Edges with the same answer share one response.
      const { edges: responses } = byRole(await this.#askEdges(null))
      const levels = new Map<string, number>()
      for (const { nodes, value } of responses) {
        if (value !== null) for (const name of nodes) levels.set(name, value)
      }

      const changed = edges.flatMap(edge => {
        const level = levels.get(edge.name) ?? levelOf(edge)
        return level === levelOf(edge) ? [] : [{ name: edge.name, key: edge.key, level }]
      })
      await registry.recordLevels(changed)
      this.#logOlderEdges()
    })
  }

  #logOlderEdges(): void {
    const edges = namesText(this.#options.registry.roster.namesBelow(FEATURE_LEVEL))
    if (edges !== '' && edges !== this.#loggedEdges)
      this.#options.logger.info({ edges }, 'the feature level waits for the upgrade of these edges')
    this.#loggedEdges = edges
  }

  #lowestRecorded(): number {
    const edges = [...this.#options.registry.roster.all().values()]
    return edges.reduce((lowest, edge) => Math.min(lowest, levelOf(edge)), FEATURE_LEVEL)
  }
}
