/**
 * Who may see what of the site manager's fields of `/status`, which name sites, hosts and directories and quote nginx's files. The
 * store has a copy of the whole fields, and decides that itself, so that `/status` never waits for the site manager.
 */

import type { ConfigSyncStatus } from '../../types/gateways/config-sync-status.ts'
import type { GatewayReport } from '../../types/gateways/rules-status.ts'
import type { WholeServing } from '../../types/gateways/serving-status.ts'
import { cameThroughGateway } from './access.ts'
import type { Exchange } from './exchange.ts'
import { type Caller, checkPermission } from './permissions.ts'
import { isRefusal } from './reply.ts'

type Asker = Pick<Exchange, 'incoming' | 'caller'>

const HIDDEN = "shown on the agent's own port only"
const NO_PROBLEMS = { problems: [] }

/** For each field, what a request may see of it. */
const VIEWS: Readonly<Record<string, (whole: never, asker: Asker) => object>> = {
  rules: (whole: GatewayReport, { incoming, caller }) =>
    cameThroughGateway(incoming) ? publicRules(whole) : visibleReport(whole, caller),
  serving: visibleServing,
  structure: (whole: ConfigSyncStatus, { incoming }) =>
    cameThroughGateway(incoming)
      ? { ...whole, error: hide(whole.error), warning: hide(whole.warning) }
      : whole,
  certificates: (whole: object, asker) => (seesWholeCluster(asker) ? whole : NO_PROBLEMS),
  rollouts: (whole: object, { incoming, caller }) =>
    cameThroughGateway(incoming) || checkPermission(caller, 'monitor') !== null
      ? NO_PROBLEMS
      : whole,
  webhook: (whole: object, { incoming }) => (cameThroughGateway(incoming) ? NO_PROBLEMS : whole),
}

/** A field that has no view here is shown to nobody. */
export function visibleStatus(field: string, whole: object | null, asker: Asker): object | null {
  return (whole && VIEWS[field]?.(whole as never, asker)) ?? null
}

/** False through a gateway, and for a limited token. */
export function seesWholeCluster({ incoming, caller }: Asker): boolean {
  return !cameThroughGateway(incoming) && !isLimited(caller)
}

/** Whether the caller has a token that may not see the whole cluster. Agents ask each other without one. */
function isLimited(caller: Caller): boolean {
  const rights = caller.rights()
  if (isRefusal(rights)) return true
  return !(rights.unrestricted || rights.role === 'monitor' || rights.accessor === null)
}

/** A gateway's report names the sites that it cannot serve, and their directories. A limited token learns only of its own. */
export function visibleReport<Report extends Pick<GatewayReport, 'siteProblems'>>(
  report: Report,
  caller: Caller,
): Report {
  if (report.siteProblems === undefined) return report
  const rights = caller.rights()
  if (isRefusal(rights)) return { ...report, siteProblems: [] }
  if (!isLimited(caller)) return report
  const siteProblems = report.siteProblems
    .map(each => ({
      ...each,
      sites: each.sites.filter(site => rights.scopes.covers('site', site)),
    }))
    .filter(({ sites }) => sites.length > 0)
  return { ...report, siteProblems }
}

function publicRules(whole: GatewayReport) {
  const { siteProblems, labels, groups, capacity, ...rest } = whole
  return {
    ...rest,
    conditions: rest.conditions?.map(each => ({ ...each, subjects: [], message: HIDDEN })),
    waiting: rest.waiting && HIDDEN,
    problem: rest.problem && HIDDEN,
  }
}

function visibleServing(
  { everyProblem, ...whole }: WholeServing,
  { incoming, caller }: Asker,
): object {
  const { nginx, hasSites, sitesWithErrors = [], siteFaults = [] } = whole
  const rights = caller.rights()
  if (isRefusal(rights) || (rights.accessor === null && cameThroughGateway(incoming)))
    return { nginx, hasSites, ...NO_PROBLEMS }
  if (!isLimited(caller)) return whole

  const hasSite = (site: string): boolean => rights.scopes.covers('site', site)
  const visible = everyProblem.filter(
    ({ problem: { site, pool }, owner }) =>
      (site === undefined || hasSite(site)) &&
      (pool === undefined ||
        rights.scopes.covers('pool', pool) ||
        (owner !== null && hasSite(owner))),
  )
  const withErrors = sitesWithErrors.filter(hasSite)
  const faults = siteFaults.filter(({ site }) => hasSite(site))
  return {
    nginx,
    hasSites,
    problems: visible.map(({ problem }) => problem),
    ...(withErrors.length > 0 && { sitesWithErrors: withErrors }),
    ...(faults.length > 0 && { siteFaults: faults }),
  }
}

function hide(message: string | null): string | null {
  return message === null ? null : HIDDEN
}
