/**
 * Starts the key-value feature in the agent: the routes `/key`, `/v1/watch` and `/v1/history`, and
 * the expiry of keys and sessions that have a TTL. It runs only with a state machine that stores
 * keys.
 */

import { untilStopping } from '../../platform/feature.ts'
import type { Feature } from '../../server/feature.ts'
import { Expirer } from './expiry.ts'
import { HISTORY_ROUTE } from './history-route.ts'
import { KEY_ROUTES } from './routes.ts'
import { WATCH_ROUTE } from './watch-route.ts'
import { Watches } from './watches.ts'

export const KEYS: Feature<Watches> = {
  routes: [...KEY_ROUTES, WATCH_ROUTE, HISTORY_ROUTE],
  start(agent) {
    const { engine, node, clock, logger, quarantine } = agent
    if (engine.kind !== 'keys') return null

    const expirer = new Expirer({ node, feed: engine.changes, clock, logger })
    expirer.start()
    untilStopping(agent, () => expirer.stop())

    const watches = new Watches(engine.changes)
    // A node is put in quarantine if its data differs from the majority's. It then serves no data,
    // so its watches end. The node also refuses the clients when they reconnect.
    quarantine.addEventListener('abort', () => watches.close())
    return watches
  },
  // `serving` runs once the HTTP server listens. `closing` aborts when that server shuts down.
  serving: (watches, { closing }) => closing.addEventListener('abort', () => watches.close()),
  metrics(watches, into) {
    const { feed: changeFeed } = watches
    into.gauge('watches', 'Clients of /v1/watch.', watches.size)
    const listeners = 'Watches, blocking queries and copies for memory reads that wait for changes.'
    into.gauge('feed_listeners', listeners, changeFeed.listenerCount)
    const since = 'Watches can start at this log index or later; older changes were discarded.'
    into.gauge('feed_since_index', since, changeFeed.since)
    const dropped = 'Watches ended because their clients read too slowly.'
    into.counter('watches_dropped_total', dropped, watches.dropped)
  },
}
