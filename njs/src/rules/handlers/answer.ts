/**
 * For `js_content` in rules-answer.conf and in the gate of sites. It clears the verdict, because the request for an error page
 * passes there again. Without a verdict, a backend has sent the request here by X-Accel-Redirect.
 */
export default function (r: NginxHTTPRequest): void {
  const variables = r.variables
  const status = +(variables.raft_verdict as string) || 404
  variables.raft_verdict = ''
  // Only a site with a machine sets this variable. An `EventSource` gives up after a 429, but not after a closed connection.
  if (status === 429 && variables.rn_watcher) {
    r.return(444)
    return
  }
  // Without a text, nginx answers as after its own `return`.
  if (status >= 400 && !variables.raft_location) r.return(status)
  else r.return(status, r.rawVariables.raft_location)
}
