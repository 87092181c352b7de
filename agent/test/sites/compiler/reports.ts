import type { Gateways, LocalGateway } from '../../../src/sites/compiler/agent/gateways.ts'
import type { GatewayReport } from '../../../src/types/gateways/rules-status.ts'

/** A gateway with shared memory that runs the files of index 7. */
export const SETTLED: GatewayReport = {
  inForce: 7,
  compiled: 7,
  written: 7,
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

/** One without shared memory that has not been reloaded for index 7. */
export const LATE: GatewayReport = {
  ...SETTLED,
  inForce: 5,
  compiled: 5,
  isSettled: false,
  hasMemory: false,
  state: 'changing',
}

/** The feature on a node that has this report, and asks nobody. */
export function compilerWith(report: GatewayReport): { readonly gateways: Gateways } {
  const local: LocalGateway = {
    report: () => report,
    ownServers: async () => [],
    streamChances: async () => null,
    findings: async () => ({ findings: [], failure: '', lack: '', isReloading: false }),
    latestIndex: async () => 7,
    compile: async () => report,
  }
  return { gateways: { local } as Gateways }
}
