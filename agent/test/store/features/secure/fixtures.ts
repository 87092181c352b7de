import type { Config } from '../../../../src/store/config/config.ts'
import { Openings } from '../../../../src/store/features/secure/openings.ts'
import { Ledger } from '../../../../src/store/platform/ledger.ts'
import { SimulatedNode } from '../../http/simulated-node.ts'
import { gatherOf } from '../../platform/gather-fixture.ts'

/** Those of a node with this configuration, in a cluster without tokens whose ledger is empty. */
export function openingsOf(config: Config): Openings {
  const node = new SimulatedNode()
  return new Openings({
    config,
    gather: gatherOf({ node }),
    ledger: new Ledger(node, undefined, config.secure),
    hasKeys: true,
    circumstances: () => ({
      hasTokens: false,
      hasReplicas: false,
      isReachable: false,
      hasMachines: false,
      followsOpenKey: false,
    }),
  })
}
