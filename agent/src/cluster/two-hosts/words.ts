/**
 * Builds the messages that `status` and the log show about hosts that a takeover has removed. In a
 * takeover, one voter removes the others and continues alone. Each problem has a risk and a remedy.
 */

import type { FeatureProblem } from '../../types/problems.ts'
import type { Declaration } from './api-types.ts'

/** A voter of the cluster that continues after the takeover. */
export interface SurvivingVoter {
  readonly node: string
  readonly address: string
  /** Whether hosts join this cluster with a join token. */
  readonly takesTokens: boolean
}

/** Returns the commands with which `host` gets back into the cluster. */
export function rejoinAdvice(host: string, { node, address, takesTokens }: SurvivingVoter): string {
  return takesTokens
    ? `run "sudo raft-nginx join-token --voter" on ${node}, then on ${host} "sudo raft-nginx rejoin ${address} --token TOKEN"`
    : `run "sudo raft-nginx rejoin ${address}" on ${host}, then on ${node} "raft-nginx members add ${host} RAFT_BIND"`
}

/**
 * Extends a problem with a warning about lost writes. It is for a removed host that has committed
 * log entries which the surviving cluster lacks.
 */
function withLossWarning(
  problem: FeatureProblem,
  host: string,
  { node }: SurvivingVoter,
): FeatureProblem {
  return {
    name: problem.name,
    risk: `${problem.risk}. ACKNOWLEDGED WRITES MAY BE LOST: ${host} has committed log entries that ${node} lacks`,
    remedy: `First compare "raft-nginx log" and your keys on both, and repeat on ${node} what it lacks. ${problem.remedy}`,
  }
}

/**
 * Returns the problem that a removed node reports about itself. The declaration says who took over
 * (`by`), and when (`at`).
 * @param isAhead whether the node has committed log entries that the survivor lacks
 */
export function supersededProblem(
  self: string,
  { by, at }: Declaration,
  survivor: SurvivingVoter,
  isAhead: boolean,
): FeatureProblem {
  const problem = {
    name: 'superseded',
    risk: `${by} took over at ${new Date(at).toISOString()} and removed ${self}, which serves old data and takes no writes`,
    remedy: `To join again, ${rejoinAdvice(self, survivor)}`,
  }
  return isAhead ? withLossWarning(problem, self, survivor) : problem
}

/**
 * Returns the problem that the survivor reports about a removed host that runs with its old data.
 */
export function returnedHostProblem(
  host: string,
  survivor: SurvivingVoter,
  isAhead: boolean,
): FeatureProblem {
  const problem = {
    name: `returned ${host}`,
    risk: `${host}, which a takeover removed, runs with its old data: its sites and rules get no changes`,
    remedy: `To let it join again, ${rejoinAdvice(host, survivor)}`,
  }
  return isAhead ? withLossWarning(problem, host, survivor) : problem
}

/**
 * Returns the problem that the survivor reports about a removed host that has a leader of its own.
 */
export function secondClusterProblem(host: string, survivor: SurvivingVoter): FeatureProblem {
  return {
    name: `second-cluster ${host}`,
    risk: `TWO CLUSTERS: ${host}, which a takeover removed, accepts writes as a separate cluster`,
    remedy: `Choose the data to keep; "raft-nginx log" on each shows what has changed. To keep the data of ${survivor.node}, ${rejoinAdvice(host, survivor)}. To keep the data of ${host}, swap the two hosts in these commands`,
  }
}
