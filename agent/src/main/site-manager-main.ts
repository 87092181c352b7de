/** The site manager: the process of `sites/`, which the agent of a member starts: see server/site-manager/interface.ts. */

import { setDefaultResultOrder } from 'node:dns'
import { SystemClock } from '../lib/os/clock.ts'
import { limitHeapGrowth } from '../lib/os/heap-growth.ts'
import { VERSION } from '../lib/os/package-files.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import { agentLogger } from './agent-logger.ts'
import { FleetProcess } from './channel/site-manager-end.ts'
import { factsOf, fleetOffersOf } from './site-manager-offers.ts'

process.title = 'raft-nginx fleet'
setDefaultResultOrder('ipv4first')

const fleet = new FleetProcess({
  prepare({ config }) {
    const logger = agentLogger(config).child({ process: 'fleet' })
    process.on('uncaughtException', error => {
      logger.fatal({ err: error }, `the site manager stops: ${messageOf(error)}`)
      process.exit(1)
    })
    return { version: VERSION, clock: new SystemClock(), logger }
  },
  async start(store) {
    const { mountFleet, startFleet } = await import('./site-manager-features.ts')
    limitHeapGrowth()
    const services = await startFleet(store)
    return {
      features: mountFleet(services, false),
      offers: fleetOffersOf(services),
      facts: () => factsOf(services),
    }
  },
})

// A terminal or an old unit sends these to the agent too, which then stops the fleet in its turn. Otherwise it starts a new one.
for (const signal of ['SIGTERM', 'SIGINT']) process.on(signal, () => fleet.endSoon())
