import { NotServing } from '../../store/api/node-api.ts'

/** The site manager does not run, or has ended before it responded. A route that throws it responds with 503. */
export class SiteManagerAway extends NotServing {
  constructor(why: string) {
    super(`the site manager is not available on this node: ${why}`)
  }
}

/** For the `catch` of a call that has a result without the site manager. */
export function ifSiteManagerAway<Value>(
  instead: (why: string) => Value,
): (error: unknown) => Value {
  return error => {
    if (error instanceof SiteManagerAway) return instead(error.message)
    throw error
  }
}
