/** The pool that the location of a plain site names. */
export default function (r: NginxHTTPRequest): string {
  const name = r.variables.raft_pool_name as string
  // With a canary, `$raft_pool_name` is the chosen side, and `$rn_id` has the location's pool before it.
  const sides = (r.variables.rn_id || '').split(' ')
  return sides[1] === name ? (sides[0] as string) : name
}
