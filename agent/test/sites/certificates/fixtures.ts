import { join } from 'node:path'
import { localCalls } from '../../../src/lib/children/calls.ts'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { keyFileOffersOf } from '../../../src/main/store-features.ts'
import { sendToOperatorPort } from '../../../src/platform/agent-client.ts'
import type { StoreOffers } from '../../../src/platform/offers.ts'
import { Certificates } from '../../../src/sites/certificates/certificates.ts'
import type { LocalOptions } from '../../../src/sites/certificates/local-gateway.ts'
import type { ChangeFeed } from '../../../src/store/engines/kv/change-feed.ts'
import { gatherOf } from '../../platform/gather-fixture.ts'

/** The store's part in a key file, on a node that gets no keys from others. */
export function keyFileOffers(keyFile: string, node: LocalOptions['node']): LocalOptions['offers'] {
  const config = { certificates: { keyFile, dnsHook: null, files: false } }
  const logger = { info: () => {}, warn: () => {}, error: () => {} }
  const offers = keyFileOffersOf({ config, node, peers: { send: null }, logger })
  return localCalls(() => offers as StoreOffers)
}

/** For an HTTP server in a test: it orders nothing, and has no nginx. */
export function idleCertificates(
  node: LocalOptions['node'],
  feed: ChangeFeed,
  directory = '/dev/null',
): Certificates {
  const settings = { keyFile: join(directory, 'certificates.key'), dnsHook: null, files: false }
  const logger = { info: () => {}, warn: () => {}, error: () => {} }
  const clock = new SystemClock()
  const gather = gatherOf({ node, send: sendToOperatorPort })
  const placement = () => Promise.reject(new Error('it has no edges'))
  const offers = keyFileOffers(settings.keyFile, node)
  const options = {
    settings,
    node,
    offers,
    gather,
    placement,
    fill: null,
    clock,
    logger,
  }
  return new Certificates(options, feed, {
    isOpen: () => false,
  })
}
