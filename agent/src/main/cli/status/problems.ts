/**
 * Collects the problems that `raft-nginx status` lists, from the statuses of all members and the
 * summary of the edges, and formats them. Each problem has an alert name, such as
 * `RaftNginxNoLeader`, a remedy, and a description. The description is called `detail` in a
 * reported problem, and `risk` in a feature's status and in the output. model/problems.ts merges
 * the problems and finds their root causes.
 */

import {
  alertOf,
  hasProblem,
  hasReason,
  mainCondition,
  notReadyReasonOf,
} from '../../../sites/model/gateways/state.ts'
import { affectedText, listProblems, rootCauses } from '../../../sites/model/problems.ts'
import { type EdgeFleet, problemsByTrouble } from '../../../sites/status/commands.ts'
import { foreignMemberProblem } from '../../../store/node/copy-problems.ts'
import { adviceFor, alertNamed, featureAlert, PROBLEM_SOURCES } from '../../../types/alerts.ts'
import type { FeatureProblem, Listing, ReportedProblem } from '../../../types/problems.ts'
import { siteManagerAbsence } from '../../../types/site-manager-absence.ts'
import {
  isCutOffEdge,
  isReadyOrExplained,
  type MemberStatus,
  type Status,
  servingProblems,
} from './statuses.ts'

type Named = ReportedProblem & Pick<FeatureProblem, 'name' | 'remedy'>

/** An element of `problems` of `status --json`. */
export type StatusProblem = Omit<Named, 'detail'> & Listing & FeatureProblem

/**
 * Returns the problems of the whole cluster.
 * @param first the status of the agent that was asked
 */
export function statusProblems(
  first: Status,
  nodes: readonly MemberStatus[],
  edges: EdgeFleet | null,
): StatusProblem[] {
  const featureProblems = PROBLEM_SOURCES.flatMap(source =>
    nodes.flatMap(({ id, status }) =>
      (status?.[source]?.problems ?? []).map(({ risk, ...problem }) => ({
        ...problem,
        alert: featureAlert(source, problem.name),
        node: id,
        subject: problem.subject ?? problem.name,
        // These texts lack the node's name, so that those of many edges are equal.
        detail: source === 'machines' ? `${id}: ${risk}` : risk,
      })),
    ),
  )
  const isTakeover = ({ alert }: Named): boolean => alert === 'RaftNginxTakeover'
  const reported: ReportedProblem[] = [
    // `raft-nginx takeover` makes one voter remove the others and continue alone. Problems that
    // result from a takeover are listed first, because they may mean that two clusters accept
    // writes.
    ...featureProblems.filter(isTakeover),
    ...servingProblems(nodes, edges),
    ...nodes.flatMap(healthProblems),
    ...nodes.flatMap(ruleProblems),
    ...featureProblems.filter(problem => !isTakeover(problem)),
    ...memberProblems(first, nodes),
    ...edgeProblems(first, edges),
  ]

  return listProblems(reported.map(withAdvice)).map(({ detail, ...rest }) => ({
    ...rest,
    risk: detail,
  }))
}

/** Formats the problems, with each root cause once. */
export function problemLines(problems: readonly StatusProblem[]): string[] {
  // The warnings about members, the table of edges and an edge's opening lines show the problems of nodes.
  const shown = rootCauses(problems).filter(({ alert }) => alertNamed(alert)?.source !== 'nodes')
  return shown.flatMap(problem => {
    if (isOfRules(problem)) return ruleLines(problem, shown)
    return [`problem: ${problem.risk}${affectedText(problem)}`, `  ${problem.remedy}`]
  })
}

/**
 * Formats the problem of a gateway that does not apply the newest rules. Its `remedy` holds the
 * whole message. Gateways with the same message share one line, so the result is empty for all but
 * the first of them.
 */
function ruleLines(problem: StatusProblem, all: readonly StatusProblem[]): string[] {
  const same = all.filter(other => isOfRules(other) && other.remedy === problem.remedy)
  if (same[0] !== problem) return []
  const sites = [...new Set(same.flatMap(other => other.sites ?? []))]
  const { hasFurtherSites } = same.find(other => other.hasFurtherSites) ?? problem
  const nodes = same.map(({ node }) => node).join(', ')
  return [`problem: ${nodes}: ${problem.remedy}${affectedText({ sites, hasFurtherSites })}`]
}

function isOfRules({ alert }: StatusProblem): boolean {
  return alertNamed(alert)?.source === 'rules'
}

/** Returns the problems of members that are down or not ready, and of a missing leader. */
function memberProblems(first: Status, nodes: readonly MemberStatus[]): ReportedProblem[] {
  // An edge that reaches no member cannot tell whether the members are down.
  if (isCutOffEdge(first, nodes)) return []
  const problems = nodes.flatMap(({ id, status, isForeign }): ReportedProblem[] => {
    if (isForeign) return [{ alert: 'RaftNginxNodeCopy', node: id, ...foreignMemberProblem(id) }]
    const silence = `the agent of ${id} does not respond`
    if (status === null) return [{ alert: 'RaftNginxAgentDown', node: id, detail: silence }]
    if (isReadyOrExplained(status)) return []
    // `status.notReady` is a message for people. `notReadyReasonOf` derives a reason code from it.
    const reason = notReadyReasonOf(status.notReady)
    const detail = `${id} is not ready: ${status.notReady}`
    return [{ alert: 'RaftNginxNotReady', node: id, reason, detail }]
  })
  if (!nodes.some(({ status }) => status?.leader.id))
    problems.unshift({ alert: 'RaftNginxNoLeader', node: null, detail: 'there is no leader' })
  return problems
}

/** Adds the alert's name and its standard remedy, unless the problem has its own. */
function withAdvice(problem: ReportedProblem): Named {
  const remedy = problem.remedy ?? adviceFor(problem).remedy.replaceAll('`', '"')
  return { name: problem.alert, ...problem, remedy }
}

function healthProblems({ id, status }: MemberStatus): ReportedProblem[] {
  const reported: Omit<ReportedProblem, 'node'>[] = [...(status?.health?.problems ?? [])]
  // `health` is empty through a gateway, and lacks a site manager that is starting or has only just failed.
  const absence = status && siteManagerAbsence(status)
  if (absence && !reported.some(({ alert }) => alert === 'RaftNginxFleetDown'))
    reported.push({ alert: 'RaftNginxFleetDown', detail: absence })
  return reported.map(problem => {
    // If the alert's standard title has the placeholder `…`, the alert is about a single node. The
    // node's name is then put before the detail.
    const isAboutOneNode = adviceFor(problem).title.includes('…')
    const detail = isAboutOneNode ? `${id}: ${problem.detail}` : problem.detail
    return { ...problem, node: id, detail }
  })
}

function ruleProblems({ id, status }: MemberStatus): ReportedProblem[] {
  const rules = status?.rules
  const alert = rules?.hasNginx && hasProblem(rules) ? alertOf(rules) : null
  if (!rules || alert === null) return []
  const detail = `${id} does not run the newest rules and sites`
  // Prefer the reason that nginx cannot be reloaded. Otherwise take the one that best explains why
  // the gateway is behind.
  const reason = hasReason(rules, 'reload-blocked')
    ? 'reload-blocked'
    : mainCondition(rules)?.reason
  const remedy = rules.problem.replaceAll('\n', '; ')
  return [{ alert, node: id, reason, detail, remedy }]
}

/**
 * Returns the problems of the edges. If the agent that was asked is itself an edge, its own problem
 * comes first.
 */
function edgeProblems({ me, tree }: Status, edges: EdgeFleet | null): ReportedProblem[] {
  const all = (edges ? problemsByTrouble(edges) : []).map(({ alert, trouble, detail }) => ({
    alert,
    node: null,
    subject: trouble,
    detail: `edges ${detail}`,
    remedy: '"raft-nginx status NAME" shows the details of one edge',
  }))
  // `tree.problem` is set if the agent that was asked is an edge that does not follow the log.
  if (!tree?.problem) return all
  const alert = 'RaftNginxEdgeNotFollowing'
  const detail = `${me.id} does not follow the log`
  return [{ alert, node: me.id, detail, remedy: tree.problem.message }, ...all]
}
