import type { Config } from '../../../../src/framework/config/config.ts'
import { Ledger } from '../../../../src/framework/platform/ledger.ts'
import { Openings } from '../../../../src/store/features/secure/openings.ts'
import { gatherOf } from '../../../framework/platform/gather-fixture.ts'
import { SimulatedNode } from '../../http/simulated-node.ts'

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
