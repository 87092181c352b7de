/** Certificates and config sync have reports of their own. For each state: a function that makes a mock agent. */
import type { Seen } from '../../../cli/harness.ts'

type Respond = (seen: Seen) => object | undefined

const OFF = 'off, or cut off from the core; catches up when it is back'

/** `first` for so many seconds, and then `later`. */
function changing<Report>(first: Report, seconds = Infinity, later = first): () => Report {
  const end = performance.now() + 1000 * seconds
  return () => (performance.now() < end ? first : later)
}

function certificateAgent(gateway: () => object, edges?: object): Respond {
  return ({ line }) => {
    if (line.startsWith('POST')) return { name: 'shop.example' }
    const certificates = [{ name: 'shop.example', edges }]
    return { certificates, gateways: [{ node: 'n1', ...gateway() }], lists: [] }
  }
}

function edgesWith(why: string, isComing: boolean): object {
  return { lacking: 3, isComing, lacks: [{ nodes: ['e1'], others: 2, why }] }
}

const SERVED = { problem: null }
const DUE: object = { problem: 'a reload follows', reload: 'due' }
const MANUAL = { problem: 'reload nginx', reload: 'manual' }

export const CERTIFICATE_STATES: Readonly<Record<string, () => Respond>> = {
  'all active': () => certificateAgent(() => SERVED),
  'reload pending for 8 s': () => certificateAgent(changing(DUE, 8, SERVED)),
  'reload pending': () => certificateAgent(() => DUE),
  'manual reload': () => certificateAgent(() => MANUAL),
  'member unreachable': () => certificateAgent(() => ({ problem: 'it does not answer' })),
  'edge off': () => certificateAgent(() => SERVED, edgesWith(OFF, false)),
  'edge behind': () => certificateAgent(() => SERVED, edgesWith('not yet', true)),
  'manual reload, edge behind': () => certificateAgent(() => MANUAL, edgesWith('not yet', true)),
}

const REVISION = {
  number: 2,
  index: 7,
  time: 0,
  kind: 'keys',
  message: '',
  author: '',
  token: null,
  canary: null,
  changes: [],
  forced: [],
  replaced: [],
}

function configSyncAgent(structure: () => object | null, edges: readonly object[] = []): Respond {
  return ({ line }) => {
    const me = { id: 'n1', role: 'voter' }
    if (line === 'GET /status') return { me, members: [me], structure: structure() }
    if (line.startsWith('GET /v1/structure/status')) return { gateways: [], edges }
    return { revision: REVISION }
  }
}

const RUNS = { state: 'ok', index: 7, tried: 7, since: 0 }
const BEHIND = { ...RUNS, index: 5, tried: 5 }
const REJECTS = { ...RUNS, state: 'rejected', index: 5, error: 'nginx -t has failed' }
const SILENT = { nodes: ['e2'], state: 'silent' }

export const CONFIG_SYNC_STATES: Readonly<Record<string, () => Respond>> = {
  'all active': () => configSyncAgent(() => RUNS),
  'behind for 8 s': () => configSyncAgent(changing(BEHIND, 8, RUNS)),
  behind: () => configSyncAgent(() => BEHIND),
  'nginx -t failing': () => configSyncAgent(() => REJECTS),
  'nginx stopped': () => configSyncAgent(() => ({ ...RUNS, state: 'stopped' })),
  'edge off': () => configSyncAgent(() => RUNS, [SILENT]),
  'all edges off': () => configSyncAgent(() => null, [SILENT]),
  'edge behind': () => configSyncAgent(() => RUNS, [{ nodes: ['e1'], ...BEHIND }]),
  'nginx -t failing on an edge, another behind': () =>
    configSyncAgent(
      () => RUNS,
      [
        { nodes: ['e1'], ...REJECTS },
        { nodes: ['e2'], ...BEHIND },
      ],
    ),
}
