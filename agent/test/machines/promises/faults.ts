/** The faults of a trial. Each resolves when the nodes that run have recovered. */
import { execFileSync, spawnSync } from 'node:child_process'
import { networkInterfaces } from 'node:os'
import { agentPid } from '../../../../scripts/lib/agent-server.ts'
import type { NodePlace } from '../../../../scripts/lib/layout.ts'
import { machineProcesses } from '../../../../scripts/lib/machine-processes.ts'
import { kill, stop } from '../../../../scripts/lib/operations.ts'
import { isPaused, signalIfAlive } from '../../../../scripts/lib/processes.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { signalProcess } from '../../whole-cluster/harness.ts'
import type { PlannedRequest, Trial } from './trial.ts'

type Meanwhile = () => unknown

/** The agent stays down until the trial ends, so that the requests at its gateway take the relay. */
export function crashAgent(trial: Trial, node: NodePlace, meanwhile?: Meanwhile): Promise<void> {
  return trial.fault('agent-down', node, async () => {
    await kill(node)
    await meanwhile?.()
  })
}

/** The same in good order. */
export function stopAgent(trial: Trial, node: NodePlace, meanwhile?: Meanwhile): Promise<void> {
  return trial.fault('agent-down', node, () => Promise.all([stop(node), meanwhile?.()]))
}

export function crashProcess(trial: Trial, node: NodePlace, meanwhile?: Meanwhile): Promise<void> {
  return trial.fault('process-crash', node, async () => {
    const killed = machineProcesses(node)
    for (const pid of killed) signalIfAlive(pid, 'SIGKILL')
    await until('the process is gone', () => !machineProcesses(node).some(p => killed.includes(p)))
    await meanwhile?.()
  })
}

/**
 * Pauses only the agent, so its state machine's routes go on with a copy that lags. If it leads, the others elect a new leader, while its
 * routes still believe in it.
 */
export function lag(trial: Trial, node: NodePlace, meanwhile: Meanwhile): Promise<void> {
  return trial.fault('lag', node, () => whilePaused([node], meanwhile))
}

export function handOver(trial: Trial, to: NodePlace, meanwhile?: Meanwhile): Promise<void> {
  return trial.fault('handover', null, () =>
    Promise.all([trial.cluster.run('leader', 'set', to.id), meanwhile?.()]),
  )
}

export function deploy(trial: Trial, meanwhile?: Meanwhile): Promise<void> {
  return trial.fault('deployment', null, () => Promise.all([trial.cluster.deploy(), meanwhile?.()]))
}

export function expireTokens(trial: Trial, requests: readonly PlannedRequest[]): Promise<void> {
  return trial.fault('visitor-token-expiry', null, () => {
    for (const { name } of requests) trial.cluster.observer.expiredTokens.add(name)
  })
}

export async function whilePaused(nodes: readonly NodePlace[], use: Meanwhile): Promise<void> {
  const pids = nodes.map(agentPid)
  for (const pid of pids) signalProcess(pid, 'SIGSTOP')
  try {
    await until('the agents are paused', () => pids.every(isPaused))
    await use()
  } finally {
    for (const pid of pids) signalProcess(pid, 'SIGCONT')
  }
}

/** The reason to skip a test that calls `mute`, or false. The firewall of a host with a real network is never changed. */
export function whyNoMuting(): string | false {
  const isIsolated = Object.keys(networkInterfaces()).join() === 'lo'
  const isAble = isIsolated && spawnSync('nft', ['list tables']).status === 0
  return !isAble && 'needs nft, and a network namespace of its own'
}

/** Drops all that an agent sends to its peers from now on. It still hears them. @returns a function that ends this */
export function mute(node: NodePlace, peers: readonly NodePlace[]): () => void {
  const toPeers = peers.map(({ raftPort }) => `dport = :${raftPort}`).join(' or ')
  const ports = execFileSync('ss', ['-Htnp', `( ${toPeers} )`], { encoding: 'utf8' })
    .split('\n')
    .filter(line => line.includes(`pid=${agentPid(node)},`))
    .map(line => /:(\d+)\s/.exec(line)?.[1])
  const rule = `tcp sport { ${[node.raftPort, ...ports].join()} } drop`
  const input = `table inet muted { chain in { type filter hook input priority 0; ${rule}; }; }\n`
  execFileSync('nft', [input])
  return () => void execFileSync('nft', ['delete table inet muted'])
}

/** Whether data wait for this paused agent on a connection between agents. @param bytes at least so many */
export function hasUnread(node: NodePlace, bytes: number): boolean {
  return execFileSync('ss', ['-Htnp'], { encoding: 'utf8' })
    .split('\n')
    .some(line => line.includes(`pid=${agentPid(node)},`) && Number(line.split(/\s+/)[1]) >= bytes)
}
