/**
 * Sends a visitor whom a site's access service has refused to `$rn_al`. After a `+`, that URL gets the way back as its
 * parameter `rd`, which nginx alone could not escape.
 */
export default function (r: NginxHTTPRequest): void {
  const variables = r.variables
  let target = variables.rn_al as string
  if (target[0] === '+') {
    const back = `${variables.raft_scheme}://${variables.raft_authority}${variables.request_uri}`
    const parameter = `${target.includes('?') ? '&' : '?'}rd=${encodeURIComponent(back)}`
    target = target.slice(1)
    if (!/[?&]rd=/.test(target)) target = target.replace(/#|$/, end => parameter + end)
  }
  r.return(302, target)
}
