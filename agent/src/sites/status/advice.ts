/**
 * The title, the severity and the remedy for each problem of the fleet. The web page, the webhook's
 * messages and `raft-nginx status` show them. A problem is identified by its alert, a name from
 * `agent/docs/alerts.yml`.
 */

import type { AlertName } from '../../types/alerts.ts'
import type { Reason } from '../../types/gateways/reasons.ts'
import type { FleetProblem } from './fleet-types.ts'

export interface Advice {
  /** In the title, `…` is replaced by the names of the members. */
  readonly title: string
  /** `bad` is urgent, and `warn` can wait. */
  readonly tone: 'warn' | 'bad'
  /** What the operator should do. Commands and settings stand in backticks. */
  readonly remedy: string
  /** The title of the manual's page about the problem, and the heading on that page. */
  readonly manual: readonly [string, string]
}

const NOT_READY = {
  title: 'Not ready: …',
  tone: 'warn',
  manual: ['Troubleshooting', 'A node is not ready'],
} as const

/** The order matters: `problemSortKey` sorts problems by it. */
export const ADVICE: Readonly<Record<AlertName, Advice>> = {
  RaftNginxNoLeader: {
    title: 'No leader: writes fail',
    tone: 'bad',
    remedy:
      'Start the missing agents. Writes work again as soon as a majority of the voters is connected: two of three, three of five. Nothing else is needed, and you can start the agents in any order.',
    manual: ['Troubleshooting', 'No majority'],
  },
  RaftNginxTakeover: {
    title: 'A host that a takeover removed runs with other data',
    tone: 'bad',
    remedy:
      'Let it join again, by `sudo raft-nginx rejoin`. If you have run `takeover` on both hosts, first choose the data to keep.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxQuarantined: {
    title: 'In quarantine: …',
    tone: 'bad',
    remedy:
      "A node goes into quarantine when its data differ from the majority's. In quarantine it answers no reads and cannot be the leader, and it deletes the copy of its data from nginx's shared memory. The node still votes and keeps the log. Restart this agent. It then fetches all data again. If the node is quarantined again after the restart, replace the node.",
    manual: ['Troubleshooting', 'Different data'],
  },
  RaftNginxNodeCopy: {
    title: 'A node has gone back in time, runs twice, or is in another cluster',
    tone: 'bad',
    remedy:
      'If two hosts run as one node, stop the copy. Otherwise replace the node: `raft-nginx status` has the commands.',
    manual: ['Troubleshooting', 'Copies of a node'],
  },
  RaftNginxDataUndecided: {
    title: 'The voters have different data, and no version has a majority',
    tone: 'bad',
    remedy:
      'Stop writing, take a backup of each node, and compare the backups. All nodes keep serving, since the cluster cannot tell which node is right. Then restore a new cluster from the right backup.',
    manual: ['Troubleshooting', 'Different data'],
  },
  RaftNginxDiskNearlyFull: {
    title: 'Too little disk space on …',
    tone: 'bad',
    remedy:
      'Make room, or enlarge the disk. In the data directory (`/var/lib/raft-nginx` on an installed host), delete only `damaged/` and `flight-*.json`. The agents detect freed space by themselves.',
    manual: ['Troubleshooting', 'A full disk'],
  },
  RaftNginxAgentDown: {
    title: 'No response from …',
    tone: 'bad',
    remedy:
      'Start the agent: `sudo systemctl start raft-nginx` on its host, or `scripts/cluster start NAME` in the demo. If the agent is already running, open its Raft port (the setting `raft_bind`) in the firewall.',
    manual: ['Troubleshooting', 'A member does not answer'],
  },
  RaftNginxFleetDown: {
    title: 'The site manager has failed on …',
    tone: 'bad',
    remedy:
      'nginx keeps its sites and bans, and the store serves on. The agent starts the site manager again by itself; until then, changes do not reach this gateway. `journalctl -u raft-nginx` on its host shows the cause.',
    manual: ['Troubleshooting', 'The site manager is down'],
  },
  RaftNginxRulesNotInForce: {
    title: 'The newest rules are not active on …',
    tone: 'bad',
    remedy:
      'This gateway applies older rules, or none. Fix the reported error on that host, then run `raft-nginx rules compile`.',
    manual: ['Troubleshooting', 'Rules are not active or not compiled'],
  },
  RaftNginxNotReady: { ...NOT_READY, remedy: 'Wait. Gateways of the other nodes still work.' },
  RaftNginxLeaderChanges: {
    title: 'The leader changes often',
    tone: 'warn',
    remedy:
      'The disks or the network are slower than `election_timeout_ms` allows. Use the metrics to find out which is slow, or raise the setting.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxClock: {
    title: 'Wrong time on …',
    tone: 'warn',
    remedy:
      'Compare `date` on the hosts, and keep their clocks right with NTP, for example by `timedatectl set-ntp true`.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxSlowDisk: {
    title: 'Slow disk on …',
    tone: 'warn',
    remedy:
      'Find out what else uses the disk, for example with `iostat -x 1`, or give the log a disk of its own (`log.log_dir`).',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxCertificateExpires: {
    title: 'The certificate for peers expires soon on …',
    tone: 'warn',
    remedy: 'Issue a new certificate for the agent, and send the agent SIGHUP.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxConfigSync: {
    title: '… may not run the newest nginx configuration',
    tone: 'warn',
    remedy: '`raft-nginx config-sync status` shows the error.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxRulesNotCompiled: {
    title: 'Rules cannot be compiled on …',
    tone: 'warn',
    remedy:
      'The current rules are not in the configuration that nginx has loaded. If its files are not being updated, nginx would start with older rules while its agent is down. If the files are updated but nginx does not load them, sites and certificates may be out of date. Fix the reported error on that host, then run `raft-nginx rules compile`.',
    manual: ['Troubleshooting', 'Rules are not active or not compiled'],
  },
  RaftNginxOpening: {
    title: 'Agents do not authenticate each other',
    tone: 'warn',
    remedy: 'Replace the setting `peer_insecure` with `peer_tls` on every node.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxCallerRefused: {
    title: 'A local user was refused on …',
    tone: 'warn',
    remedy:
      '`raft-nginx status` names the user; find out which program runs under that name. If it is a job of yours, run the `operators add` command that `status` shows. Never make a web application an operator.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxRolloutWithdrawn: {
    title: 'A change was withdrawn',
    tone: 'warn',
    remedy:
      'The change is not active. `raft-nginx rollout status` says why. Correct it, and submit it again.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxRolloutWaits: {
    title: 'A rollout waits for your decision',
    tone: 'warn',
    remedy:
      'Test the change yourself, then run `raft-nginx rollout promote` or `raft-nginx rollout abort`.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxEdgesOff: {
    title: 'Edges are off, or cut off from the core',
    tone: 'warn',
    remedy:
      'An edge that is only cut off keeps serving with its last rules. Start the edge, or make sure that it can reach a voter, or another edge that passes the log on to it. If the edge is gone for good, run `raft-nginx remove NAME`.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxEdgesInTrouble: {
    title: 'Edges are in trouble',
    tone: 'warn',
    remedy:
      '`raft-nginx status` names the edges and the cause, and `raft-nginx status NAME` shows one edge.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxEdgeNotFollowing: {
    title: 'This edge gets no changes: …',
    tone: 'bad',
    remedy:
      'The edge keeps serving its last data. `raft-nginx status` on that edge says why it does not follow the log.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxBackups: {
    title: 'Backups are late or fail',
    tone: 'warn',
    remedy:
      '`raft-nginx backups status` names the cause. The leader tries again by itself once the storage works.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxStateMachine: {
    title: 'A state machine is in trouble on …',
    tone: 'warn',
    remedy: '`raft-nginx machine show` has its state on each node, and its last errors.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxStateMachineFails: {
    title: 'The calls of a state machine fail on …',
    tone: 'warn',
    remedy: '`raft-nginx machine logs NAME` has the errors, with their stacks.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxWebhook: {
    title: 'Problems cannot be posted by …',
    tone: 'warn',
    remedy: 'Fix the error that `raft-nginx status` shows, then run `raft-nginx webhook test`.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxSecrets: {
    title: 'Secrets are not replaced yet',
    tone: 'warn',
    remedy:
      "A removed voter may still know the cluster's secrets. To replace them, run `sudo raft-nginx rotate --revoke` if the host was stolen, or `sudo raft-nginx rotate ca` if you have purged the host. While `rotate` is at work, `raft-nginx rotate status` says what it waits for.",
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxSiteCertificateExpires: {
    title: 'A certificate expires soon',
    tone: 'bad',
    remedy: 'Import a newer certificate, or see in `raft-nginx cert list` why it is not renewed.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxSiteCertificateFails: {
    title: 'A certificate cannot be ordered or renewed',
    tone: 'warn',
    remedy: '`raft-nginx cert list` names the cause.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxNginxDown: {
    title: 'nginx is down on …',
    tone: 'bad',
    remedy:
      'Start nginx on that host, or restart it if it hangs. Its error log and `nginx -t` say why it does not run.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxPoolDown: {
    title: 'A pool has no healthy backend',
    tone: 'bad',
    remedy:
      "Start the pool's backends, or set other backends with `raft-nginx pool set`. If they pass their health checks, check the firewall of the gateway that cannot reach them. `raft-nginx top --by server` shows what is wrong with each.",
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxSiteErrors: {
    title: 'A site answers errors',
    tone: 'bad',
    remedy:
      '`raft-nginx site logs SITE --status 5xx` (or `4xx`) shows the failed requests, with their backends and causes.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxCapacity: {
    title: 'Connections are running out on …',
    tone: 'warn',
    remedy:
      "nginx is running out of connections, and `raft-nginx status` names the sites that hold them. Check whether their backends are slow. If the load is normal, raise nginx's limits as `status` says.",
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxNameUnresolved: {
    title: 'A host name of a backend does not resolve',
    tone: 'warn',
    remedy:
      'A name that no longer exists gets no requests. A name whose name server fails keeps its last addresses. Check the name in DNS, or remove it from the pool.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxChecksBehind: {
    title: 'Health checks run late on …',
    tone: 'warn',
    remedy:
      'The agent was blocked or short of CPU time. No backend is taken out because of that, but a failed one is noticed late. Give the host more CPU time or memory, or check less often.',
    manual: ['Monitoring', 'Alerts'],
  },
  RaftNginxSiteNotServed: {
    title: 'A site is not served on …',
    tone: 'bad',
    remedy:
      "`raft-nginx site show SITE` says why. Fix the cause on the gateway's host, or change the site. The gateway then tries again by itself.",
    manual: ['Monitoring', 'Alerts'],
  },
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
  manual: ['Monitoring', 'Alerts'],
}

export function adviceFor({ alert, reason }: Pick<FleetProblem, 'alert' | 'reason'>): Advice {
  return ADVICE_BY_REASON[reason as Reason] ?? ADVICE[alert] ?? UNKNOWN
}

/**
 * A problem is urgent if its advice has the tone `bad`, or if the problem affects sites, which its
 * field `sites` then lists.
 */
export function isUrgent(problem: Pick<FleetProblem, 'alert' | 'reason' | 'sites'>): boolean {
  return adviceFor(problem).tone === 'bad' || problem.sites !== undefined
}

/** Returns a sort key that puts the worst problems first. */
export function problemSortKey(problem: Pick<FleetProblem, 'alert' | 'reason' | 'sites'>): number {
  const order = Object.keys(ADVICE)
  return order.indexOf(problem.alert) + (isUrgent(problem) ? 0 : order.length + 1)
}
