import { NotServing } from '../node/node-api.ts'

/** The fleet's process does not run, or has ended before it responded. A route that throws it responds with 503. */
export class FleetAway extends NotServing {
  constructor(why: string) {
    super(`the fleet, which serves sites and rules, is not available on this node: ${why}`)
  }
}
