import { FleetAway } from '../../../src/server/site-manager/away.ts'
import type { Fleet } from '../../../src/server/site-manager/interface.ts'

/** A fleet whose process has failed before it sent anything. */
export const ABSENT_FLEET: Fleet = {
  call: () => Promise.reject(new FleetAway('it has failed')),
  facts: () => null,
  state: () => ({ state: 'down', since: 0, restarts: 1, lastFailure: 'a test', mayLead: true }),
}
