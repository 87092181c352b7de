/**
 * The one table of alerts: the kinds of problems that `raft-nginx status`, the page and the webhook show.
 * `agent/docs/alerts.yml` has the same alerts for Prometheus. This file imports no schema, so that the page can use it.
 */
import type { Reason } from './gateways/reasons.ts'

/** The fields of `/status` in which features report their `problems`, in the order of the list. */
export const PROBLEM_SOURCES = [
  'takeover',
  'openings',
  'secrets',
  'operators',
  'rollouts',
  'backups',
  'machines',
  'webhook',
  'certificates',
] as const

export type ProblemSource = (typeof PROBLEM_SOURCES)[number]

/** Begins the name of the problem of a state machine whose handlers fail. */
export const FAILING_MACHINE = 'failing'

/**
 * The kinds of trouble that an edge can have, the worst first, with the words that users see. An
 * edge is `off` if it does not respond, and `cannot-follow` if it does not follow the log.
 */
export const TROUBLES = {
  off: 'off',
  'cannot-follow': 'cannot follow',
  nginx: 'nginx in trouble',
  rules: 'rules in trouble',
  behind: 'behind',
  host: 'host in trouble',
  'old-version': 'old version',
} as const

export type Trouble = keyof typeof TROUBLES
export const TROUBLE_NAMES = Object.keys(TROUBLES) as [Trouble, ...Trouble[]]

export interface Advice {
  /** In the title, `…` is replaced by the names of the members. */
  readonly title: string
  /** The severity: `bad` is urgent, and `warn` can wait. */
  readonly tone: 'warn' | 'bad'
  /** What the operator should do. Commands and settings stand in backticks. */
  readonly remedy: string
  /** The title of the manual's page about the problem, and the heading on that page. Default: Monitoring, Alerts. */
  readonly manual?: readonly [string, string]
}

interface Alert extends Advice {
  /** The field of `/status` that reports it. `nodes` is for what follows from the state of members and edges. */
  readonly source: ProblemSource | 'health' | 'serving' | 'rules' | 'nodes'
  /** For a feature's second alert: how the names of its problems begin. */
  readonly namePrefix?: string
  /**
   * Set if the reports of several gateways about the same thing are one problem of the cluster. With `traffic`, each gateway
   * judges by its own requests, so the problem names the gateways.
   */
  readonly joined?: 'cluster' | 'traffic'
  /** The kind of trouble that it means for an edge. `site` lists it as a problem of a site or pool instead. */
  readonly onEdge?: Trouble | 'site'
}

const NOT_READY = {
  title: 'Not ready: …',
  tone: 'warn',
  manual: ['Troubleshooting', 'A node is not ready'],
} as const

/** The order matters: `problemSortKey` sorts problems by it. */
export const ALERTS = {
  RaftNginxNoLeader: {
    source: 'nodes',
    title: 'No leader: writes fail',
    tone: 'bad',
    remedy:
      'Start the missing agents. Writes work again as soon as a majority of the voters is connected: two of three, three of five. Nothing else is needed, and you can start the agents in any order.',
    manual: ['Troubleshooting', 'No majority'],
  },
  RaftNginxTakeover: {
    source: 'takeover',
    joined: 'cluster',
    title: 'A host that a takeover removed runs with other data',
    tone: 'bad',
    remedy:
      'Let it join again, by `sudo raft-nginx rejoin`. If you have run `takeover` on both hosts, first choose the data to keep.',
  },
  RaftNginxQuarantined: {
    source: 'health',
    onEdge: 'cannot-follow',
    title: 'In quarantine: …',
    tone: 'bad',
    remedy:
      "A node goes into quarantine when its data differ from the majority's. In quarantine it answers no reads and cannot be the leader, and it deletes the copy of its data from nginx's shared memory. The node still votes and keeps the log. Restart this agent. It then fetches all data again. If the node is quarantined again after the restart, replace the node.",
    manual: ['Troubleshooting', 'Different data'],
  },
  RaftNginxNodeCopy: {
    source: 'health',
    joined: 'cluster',
    onEdge: 'host',
    title: 'A node has gone back in time, runs twice, or is in another cluster',
    tone: 'bad',
    remedy:
      'If two hosts run as one node, stop the copy. Otherwise replace the node: `raft-nginx status` has the commands.',
    manual: ['Troubleshooting', 'Copies of a node'],
  },
  RaftNginxDataUndecided: {
    source: 'health',
    joined: 'cluster',
    title: 'The voters have different data, and no version has a majority',
    tone: 'bad',
    remedy:
      'Stop writing, take a backup of each node, and compare the backups. All nodes keep serving, since the cluster cannot tell which node is right. Then restore a new cluster from the right backup.',
    manual: ['Troubleshooting', 'Different data'],
  },
  RaftNginxDiskNearlyFull: {
    source: 'health',
    onEdge: 'host',
    title: 'Too little disk space on …',
    tone: 'bad',
    remedy:
      'Make room, or enlarge the disk. In the data directory (`/var/lib/raft-nginx` on an installed host), delete only `damaged/` and `flight-*.json`. The agents detect freed space by themselves.',
    manual: ['Troubleshooting', 'A full disk'],
  },
  RaftNginxAgentDown: {
    source: 'nodes',
    title: 'No response from …',
    tone: 'bad',
    remedy:
      'Start the agent: `sudo systemctl start raft-nginx` on its host, or `scripts/cluster start NAME` in the demo. If the agent is already running, open its Raft port (the setting `raft_bind`) in the firewall.',
    manual: ['Troubleshooting', 'A member does not answer'],
  },
  RaftNginxFleetDown: {
    source: 'health',
    title: 'The site manager has failed on …',
    tone: 'bad',
    remedy:
      'nginx keeps its sites and bans, and the store serves on. The agent starts the site manager again by itself; until then, changes do not reach this gateway. `journalctl -u raft-nginx` on its host shows the cause.',
    manual: ['Troubleshooting', 'The site manager is down'],
  },
  RaftNginxRulesNotInForce: {
    source: 'rules',
    onEdge: 'rules',
    title: 'The newest rules are not active on …',
    tone: 'bad',
    remedy:
      'This gateway applies older rules, or none. Fix the reported error on that host, then run `raft-nginx rules compile`.',
    manual: ['Troubleshooting', 'Rules are not active or not compiled'],
  },
  RaftNginxNotReady: {
    source: 'nodes',
    ...NOT_READY,
    remedy: 'Wait. Gateways of the other nodes still work.',
  },
  RaftNginxLeaderChanges: {
    source: 'health',
    joined: 'cluster',
    title: 'The leader changes often',
    tone: 'warn',
    remedy:
      'The disks or the network are slower than `election_timeout_ms` allows. Use the metrics to find out which is slow, or raise the setting.',
  },
  RaftNginxClock: {
    source: 'health',
    onEdge: 'host',
    title: 'Wrong time on …',
    tone: 'warn',
    remedy:
      'Compare `date` on the hosts, and keep their clocks right with NTP, for example by `timedatectl set-ntp true`.',
  },
  RaftNginxSlowDisk: {
    source: 'health',
    onEdge: 'host',
    title: 'Slow disk on …',
    tone: 'warn',
    remedy:
      'Find out what else uses the disk, for example with `iostat -x 1`, or give the log a disk of its own (`log.log_dir`).',
  },
  RaftNginxCertificateExpires: {
    source: 'health',
    title: 'The certificate for peers expires soon on …',
    tone: 'warn',
    remedy: 'Issue a new certificate for the agent, and send the agent SIGHUP.',
  },
  RaftNginxConfigSync: {
    source: 'health',
    onEdge: 'nginx',
    title: '… may not run the newest nginx configuration',
    tone: 'warn',
    remedy: '`raft-nginx config-sync status` shows the error.',
  },
  RaftNginxRulesNotCompiled: {
    source: 'rules',
    onEdge: 'rules',
    title: 'Rules cannot be compiled on …',
    tone: 'warn',
    remedy:
      'The current rules are not in the configuration that nginx has loaded. If its files are not being updated, nginx would start with older rules while its agent is down. If the files are updated but nginx does not load them, sites and certificates may be out of date. Fix the reported error on that host, then run `raft-nginx rules compile`.',
    manual: ['Troubleshooting', 'Rules are not active or not compiled'],
  },
  RaftNginxOpening: {
    source: 'openings',
    joined: 'cluster',
    title: 'Agents do not authenticate each other',
    tone: 'warn',
    remedy: 'Replace the setting `peer_insecure` with `peer_tls` on every node.',
  },
  RaftNginxCallerRefused: {
    source: 'operators',
    title: 'A local user was refused on …',
    tone: 'warn',
    remedy:
      '`raft-nginx status` names the user; find out which program runs under that name. If it is a job of yours, run the `operators add` command that `status` shows. Never make a web application an operator.',
  },
  RaftNginxRolloutWithdrawn: {
    source: 'rollouts',
    joined: 'cluster',
    title: 'A change was withdrawn',
    tone: 'warn',
    remedy:
      'The change is not active. `raft-nginx rollout status` says why. Correct it, and submit it again.',
  },
  RaftNginxRolloutWaits: {
    source: 'rollouts',
    namePrefix: 'waiting',
    joined: 'cluster',
    title: 'A rollout waits for your decision',
    tone: 'warn',
    remedy:
      'Test the change yourself, then run `raft-nginx rollout promote` or `raft-nginx rollout abort`.',
  },
  RaftNginxEdgesOff: {
    source: 'nodes',
    title: 'Edges are off, or cut off from the core',
    tone: 'warn',
    remedy:
      'An edge that is only cut off keeps serving with its last rules. Start the edge, or make sure that it can reach a voter, or another edge that passes the log on to it. If the edge is gone for good, run `raft-nginx remove NAME`.',
  },
  RaftNginxEdgesInTrouble: {
    source: 'nodes',
    title: 'Edges are in trouble',
    tone: 'warn',
    remedy:
      '`raft-nginx status` names the edges and the cause, and `raft-nginx status NAME` shows one edge.',
  },
  RaftNginxEdgeNotFollowing: {
    source: 'nodes',
    onEdge: 'cannot-follow',
    title: 'This edge gets no changes: …',
    tone: 'bad',
    remedy:
      'The edge keeps serving its last data. `raft-nginx status` on that edge says why it does not follow the log.',
  },
  RaftNginxBackups: {
    source: 'backups',
    joined: 'cluster',
    title: 'Backups are late or fail',
    tone: 'warn',
    remedy:
      '`raft-nginx backups status` names the cause. The leader tries again by itself once the storage works.',
  },
  RaftNginxStateMachine: {
    source: 'machines',
    onEdge: 'host',
    title: 'A state machine is in trouble on …',
    tone: 'warn',
    remedy: '`raft-nginx machine show` has its state on each node, and its last errors.',
  },
  RaftNginxStateMachineFails: {
    source: 'machines',
    namePrefix: `${FAILING_MACHINE}/`,
    onEdge: 'host',
    title: 'The calls of a state machine fail on …',
    tone: 'warn',
    remedy: '`raft-nginx machine logs NAME` has the errors, with their stacks.',
  },
  RaftNginxWebhook: {
    source: 'webhook',
    title: 'Problems cannot be posted by …',
    tone: 'warn',
    remedy: 'Fix the error that `raft-nginx status` shows, then run `raft-nginx webhook test`.',
  },
  RaftNginxSecrets: {
    source: 'secrets',
    joined: 'cluster',
    title: 'Secrets are not replaced yet',
    tone: 'warn',
    remedy:
      "A removed voter may still know the cluster's secrets. To replace them, run `sudo raft-nginx rotate --revoke` if the host was stolen, or `sudo raft-nginx rotate ca` if you have purged the host. While `rotate` is at work, `raft-nginx rotate status` says what it waits for.",
  },
  RaftNginxSiteCertificateExpires: {
    source: 'certificates',
    namePrefix: 'expires/',
    joined: 'cluster',
    title: 'A certificate expires soon',
    tone: 'bad',
    remedy: 'Import a newer certificate, or see in `raft-nginx cert list` why it is not renewed.',
  },
  RaftNginxSiteCertificateFails: {
    source: 'certificates',
    joined: 'cluster',
    title: 'A certificate cannot be ordered or renewed',
    tone: 'warn',
    remedy: '`raft-nginx cert list` names the cause.',
  },
  RaftNginxNginxDown: {
    source: 'serving',
    onEdge: 'nginx',
    title: 'nginx is down on …',
    tone: 'bad',
    remedy:
      'Start nginx on that host, or restart it if it hangs. Its error log and `nginx -t` say why it does not run.',
  },
  RaftNginxPoolDown: {
    source: 'serving',
    joined: 'traffic',
    onEdge: 'site',
    title: 'A pool has no healthy backend',
    tone: 'bad',
    remedy:
      "Start the pool's backends, or set other backends with `raft-nginx pool set`. If they pass their health checks, check the firewall of the gateway that cannot reach them. `raft-nginx top --by server` shows what is wrong with each.",
  },
  RaftNginxSiteErrors: {
    source: 'serving',
    joined: 'traffic',
    onEdge: 'site',
    title: 'A site answers errors',
    tone: 'bad',
    remedy:
      '`raft-nginx site logs SITE --status 5xx` (or `4xx`) shows the failed requests, with their backends and causes.',
  },
  RaftNginxCapacity: {
    source: 'serving',
    onEdge: 'site',
    title: 'Connections are running out on …',
    tone: 'warn',
    remedy:
      "nginx is running out of connections, and `raft-nginx status` names the sites that hold them. Check whether their backends are slow. If the load is normal, raise nginx's limits as `status` says.",
  },
  RaftNginxNameUnresolved: {
    source: 'serving',
    joined: 'traffic',
    onEdge: 'site',
    title: 'A host name of a backend does not resolve',
    tone: 'warn',
    remedy:
      'A name that no longer exists gets no requests. A name whose name server fails keeps its last addresses. Check the name in DNS, or remove it from the pool.',
  },
  RaftNginxChecksBehind: {
    source: 'serving',
    title: 'Health checks run late on …',
    tone: 'warn',
    remedy:
      'The agent was blocked or short of CPU time. No backend is taken out because of that, but a failed one is noticed late. Give the host more CPU time or memory, or check less often.',
  },
  RaftNginxSiteNotServed: {
    source: 'serving',
    onEdge: 'site',
    title: 'A site is not served on …',
    tone: 'bad',
    remedy:
      "`raft-nginx site show SITE` says why. Fix the cause on the gateway's host, or change the site. The gateway then tries again by itself.",
  },
} satisfies Record<string, Alert>

export type AlertName = keyof typeof ALERTS

const ROWS: ReadonlyMap<string, Alert> = new Map(Object.entries(ALERTS))

/** Undefined for an alert that only a later version knows. */
export function alertNamed(name: string): Alert | undefined {
  return ROWS.get(name)
}

/** @param name of the feature's problem */
export function featureAlert(source: ProblemSource, name: string): AlertName {
  const own = [...ROWS].filter(([, row]) => row.source === source)
  const found =
    own.find(([, { namePrefix }]) => namePrefix && name.startsWith(namePrefix)) ??
    own.find(([, { namePrefix }]) => !namePrefix)
  return found?.[0] as AlertName
}

/**
 * A problem may have a reason code, which is more specific than its alert. For these reason codes,
 * this advice replaces the general advice of the alert.
 */
export const ADVICE_BY_REASON: Readonly<Partial<Record<Reason, Advice>>> = {
  'leader-unknown': {
    ...NOT_READY,
    remedy: 'If all agents run and there is still no leader, the agents cannot reach each other.',
    manual: ['Troubleshooting', 'No majority'],
  },
  'not-added': {
    ...NOT_READY,
    remedy:
      'The log says `not joined: …`, with the response of each agent that the setting `join` lists. Start one of those agents, or correct `join`.',
  },
  'upgrade-unfinished': {
    ...NOT_READY,
    remedy:
      'No data are lost. Upgrade and start all members, or install the old release again on the upgraded ones.',
    manual: ['Upgrade', 'From an older release'],
  },
  'data-directory-replaced': {
    ...NOT_READY,
    remedy:
      'The disk of that node was wiped or replaced, so it may not vote. Put its own `raft_dir` back, or replace the node.',
    manual: ['Troubleshooting', 'Agents refuse each other'],
  },
  'peer-refused': {
    ...NOT_READY,
    remedy: 'Each agent logs why it does not connect.',
    manual: ['Troubleshooting', 'Agents refuse each other'],
  },
}

/** The advice for an alert that only a later version knows. */
const UNKNOWN: Advice = {
  title: 'A newer agent reports a problem',
  tone: 'warn',
  remedy: 'See `raft-nginx status` on its host.',
}

/** The fields of a problem that decide its advice and its urgency. */
interface Judged {
  readonly alert: string
  readonly reason?: string | undefined
  readonly sites?: readonly string[] | undefined
}

export function adviceFor({ alert, reason }: Judged): Advice {
  return ADVICE_BY_REASON[reason as Reason] ?? ROWS.get(alert) ?? UNKNOWN
}

/**
 * A problem is urgent if its advice has the tone `bad`, or if the problem affects sites, which its
 * field `sites` then lists.
 */
export function isUrgent(problem: Judged): boolean {
  return adviceFor(problem).tone === 'bad' || problem.sites !== undefined
}

/** Returns a sort key that puts the worst problems first. */
export function problemSortKey(problem: Judged): number {
  const order = Object.keys(ALERTS)
  return order.indexOf(problem.alert) + (isUrgent(problem) ? 0 : order.length + 1)
}
