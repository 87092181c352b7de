/** Edges without nginx and features that answer what `status`, the page and the commands that wait ask. */

import type { Tree } from '../../../src/platform/gather/tree.ts'
import {
  Gateways,
  type GatewaysOptions,
  type LocalGateway,
} from '../../../src/sites/compiler/agent/gateways.ts'
import { EdgesView, type EdgesViewOptions } from '../../../src/sites/status/edges-view.ts'
import type { OwnState } from '../../../src/sites/status/outliers.ts'
import type { GatewayReport } from '../../../src/types/gateways/rules-status.ts'
import { gatherOf } from '../../platform/gather-fixture.ts'
import { SETTLED } from '../compiler/reports.ts'

export interface LightState {
  /** log index of the rules that it has in force */
  readonly index: number
  readonly version: string
  readonly rules?: Partial<GatewayReport>
  readonly status?: Partial<OwnState['status']>
  readonly conditions?: OwnState['conditions']
}

/** Registers the topics on `tree`. A member's views, which ask, need `parts`. */
export function answerAsGateway(
  self: string,
  tree: Tree,
  state: () => LightState,
  parts: Partial<EdgesViewOptions> = {},
): { readonly gateways: Gateways; readonly view: EdgesView } {
  const report = (): GatewayReport => {
    const { index, rules } = state()
    const indexes = { latest: index, inForce: index, compiled: index, written: index }
    return { ...SETTLED, ...indexes, reloaded: index, ...rules }
  }
  const own = async (): Promise<OwnState> => {
    const { index, version, status, conditions = [] } = state()
    return {
      conditions,
      status: {
        role: 'follower',
        term: 1,
        commitIndex: index,
        appliedIndex: index,
        stalenessMs: 300,
        ready: true,
        version,
        edge: null,
        structure: null,
        rules: report(),
        leader: null,
        startedAt: Date.now() - 3_600_000,
        disk: null,
        nginx: 'up',
        hosts: [],
        ...status,
      },
    }
  }
  const groupsOf = (node: string): string[] => parts.groups?.groupsOf(node) ?? []
  const roster = { size: 0, get: () => null }
  const gather = gatherOf({ self, tree })
  const local = { report } as LocalGateway
  return {
    gateways: new Gateways({ gather, local, groupsOf } as GatewaysOptions),
    view: new EdgesView({
      gather,
      tree,
      own,
      roster,
      version: state().version,
      groups: null,
      members: () => [],
      ...parts,
    }),
  }
}
