/** The rows into which the agent has compiled the rules. */

/** Looking the zone up costs more than reading a row. */
let zone: NgxSharedDict<string> | undefined

/** Undefined if there is no such row. */
export function row(name: string): string | undefined {
  zone ||= ngx.shared.raft_rules as NgxSharedDict<string>
  return zone.get(name)
}

/**
 * One kind of rule, applied to a request.
 * @param head the kind's head row
 * @returns the status with which nginx answers (see rules-answer.conf); 0: the request goes on
 */
export type Step = (r: NginxHTTPRequest, head: string) => number
