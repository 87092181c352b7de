/** The states of a cluster after a write with log index 7. */
import { failureFields, statusFields } from '../../../../src/sites/model/gateways/state.ts'
import { type Condition, condition, EDGE_OFFLINE } from '../../../../src/types/gateways/reasons.ts'
import type { GatewayReport } from '../../../../src/types/gateways/rules-status.ts'

export const INDEX = 7

export interface Gateway {
  readonly node: string
  /** null: it does not answer, for the reason in `failure` */
  readonly rules: GatewayReport | null
  readonly failure: string
  readonly reason?: string | undefined
  readonly groups: string[]
  readonly isEdge?: true
}

/** The gateways, so many seconds after the write. The first is the agent that is asked. */
export type State = (seconds: number) => readonly Gateway[]

const ACTIVE: GatewayReport = {
  inForce: 7,
  compiled: 7,
  written: 7,
  reloaded: 7,
  latest: 7,
  isSettled: true,
  hasMemory: true,
  reload: 'auto',
  compiler: 'running',
  waiting: '',
  problem: '',
  state: 'compiled',
  hasNginx: true,
  isExpected: true,
}
const OLD_FILES = { ...ACTIVE, compiled: 5, reloaded: 5, isSettled: false, state: 'live' }
const BEHIND = { ...OLD_FILES, inForce: 5, written: 5, latest: 5, state: 'behind' }
const NO_MEMORY = { ...OLD_FILES, inForce: 5, hasMemory: false, state: 'changing' }
const RELOAD_PENDING = {
  ...NO_MEMORY,
  ...statusFields([condition('reload-pending', 'a reload follows shortly')]),
}
const MANUAL: GatewayReport = {
  ...NO_MEMORY,
  reload: 'manual',
  ...statusFields([
    condition(
      'reload-manual',
      'rules.reload is "manual": reload nginx, or run "raft-nginx rules compile"',
    ),
  ]),
}
const STOPPED = {
  ...OLD_FILES,
  inForce: null,
  compiled: null,
  reloaded: null,
  isExpected: false,
  ...statusFields([
    condition('nginx-stopped', 'nginx is not running; it gets the newest files when it starts'),
  ]),
}
const { reloaded: _, ...WITHOUT_RELOADED } = OLD_FILES
const NO_COMPILER: GatewayReport = {
  ...WITHOUT_RELOADED,
  compiled: null,
  written: null,
  compiler: 'absent',
  ...statusFields([
    condition(
      'compiler-absent',
      'no compiler runs on this host, or it hangs, so the files of nginx do not follow the rules: restart raft-nginx-compiler.service, or run "raft-nginx compiler"',
    ),
  ]),
}
const TEST_FAILS = {
  ...NO_MEMORY,
  written: 5,
  ...statusFields([
    condition(
      'build-failed',
      "the newest rules are not in nginx's files, the previous ones stay: nginx -t has failed",
    ),
  ]),
}
const NO_NGINX = { ...NO_COMPILER, ...statusFields([]), hasNginx: false, isExpected: false }
const ONLY_STORES: GatewayReport = { ...MANUAL, isExpected: false, state: 'stored' }
const HELD = {
  ...NO_MEMORY,
  ...statusFields([condition('old-workers', '16 generations of old workers still have clients')]),
}
const REFUSES_SITE = {
  ...ACTIVE,
  siteProblems: [
    {
      sites: ['shop.example'],
      isServed: false,
      problem: 'port 80 is taken',
      reason: 'site-refused',
    },
  ],
}

const DOWN = condition('agent-down', 'its agent is down (ECONNREFUSED): start it')

/** @param report or why there is none */
function member(node: string, report: GatewayReport | Condition): Gateway {
  return 'severity' in report
    ? { node, rules: null, ...failureFields(report), groups: ['eu'] }
    : { node, rules: report, failure: '', groups: ['eu'] }
}

function edge(node: string, report: GatewayReport | Condition): Gateway {
  return { ...member(node, report), isEdge: true }
}

const N1 = member('n1', ACTIVE)

function second(report: GatewayReport | Condition): State {
  return () => [N1, member('n2', report)]
}

export const STATES: Readonly<Record<string, State>> = {
  'all active': second(ACTIVE),
  'one behind': second(BEHIND),
  'reload pending for 8 s': seconds => [N1, member('n2', seconds < 8 ? RELOAD_PENDING : ACTIVE)],
  'reload pending': second(RELOAD_PENDING),
  'reload held': second(HELD),
  'manual reload': second(MANUAL),
  'only stores rules': second(ONLY_STORES),
  'memory full': second({ ...ACTIVE, inForce: 5, fitted: 5 }),
  'memory full of other rules': second({ ...ACTIVE, inForce: 5, fitted: 7 }),
  'nginx stopped': second(STOPPED),
  'the only nginx stopped': () => [member('n1', STOPPED)],
  'nginx stopped, compiler missing': second({ ...NO_COMPILER, inForce: null }),
  'compiler missing': second(NO_COMPILER),
  'nginx -t failing': second(TEST_FAILS),
  'nginx -t failing on the agent': () => [member('n1', TEST_FAILS), member('n2', ACTIVE)],
  'site refused': second(REFUSES_SITE),
  'member unreachable': second(DOWN),
  'voter without nginx': () => [
    member('n1', { ...NO_NGINX, withoutNginx: true }),
    member('n2', ACTIVE),
  ],
  'one behind, outside the group': () => [N1, { ...member('n2', BEHIND), groups: [] }],
  'edge active': () => [N1, edge('n2', ACTIVE)],
  'edge off': () => [N1, edge('n2', EDGE_OFFLINE)],
  'edge off after it had the change, another slow': seconds => [
    N1,
    edge('n2', seconds < 1 ? ACTIVE : EDGE_OFFLINE),
    edge('n3', seconds < 2 ? BEHIND : ACTIVE),
  ],
  'all edges off': () => [member('n1', NO_NGINX), edge('n2', EDGE_OFFLINE)],
  'edge behind': () => [N1, edge('n2', BEHIND)],
  'edge with compiler missing': () => [N1, edge('n2', NO_COMPILER)],
  'edge with nginx stopped': () => [N1, edge('n2', STOPPED)],
  'edges, member unreachable': () => [N1, member('n2', DOWN), edge('n3', ACTIVE)],
}
