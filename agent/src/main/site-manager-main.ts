/** The site manager: the process of `sites/`, which the agent of a member starts: see server/site-manager/interface.ts. */

import { setDefaultResultOrder } from 'node:dns'
import { SystemClock } from '../lib/os/clock.ts'
import { limitHeapGrowth } from '../lib/os/heap-growth.ts'
import { VERSION } from '../lib/os/package-files.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import { agentLogger } from './agent-logger.ts'
import { SiteManagerProcess } from './channel/site-manager-end.ts'
import { factsOf, siteManagerOffersOf } from './site-manager-offers.ts'

process.title = 'raft-nginx fleet'
setDefaultResultOrder('ipv4first')

const siteManager = new SiteManagerProcess({
  prepare({ config }) {
    const logger = agentLogger(config).child({ process: 'fleet' })
    process.on('uncaughtException', error => {
      logger.fatal({ err: error }, `the site manager stops: ${messageOf(error)}`)
      process.exit(1)
    })
    return { version: VERSION, clock: new SystemClock(), logger }
  },
  async start(store) {
    const { mountSiteManager, startSiteManager } = await import('./site-manager-features.ts')
    limitHeapGrowth()
    const services = await startSiteManager(store)
    return {
      features: mountSiteManager(services, false),
      offers: siteManagerOffersOf(services),
      facts: () => factsOf(services),
    }
  },
})

// A terminal or an old unit sends these to the agent too, which then stops the site manager in its turn. Otherwise it starts a new one.
for (const signal of ['SIGTERM', 'SIGINT']) process.on(signal, () => siteManager.endSoon())
