/** The rows into which the agent has compiled the rules. */

/** Undefined if there is no such row. */
export function row(name: string): string | undefined {
  return (ngx.shared.raft_rules as NgxSharedDict<string>).get(name)
}

/**
 * One kind of rule, applied to a request.
 * @param head the kind's head row
 * @returns the status with which nginx answers (see rules-answer.conf); 0: the request goes on
 */
export type Step = (r: NginxHTTPRequest, head: string) => number
