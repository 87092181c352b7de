import signIn from './sign-in.ts'

/**
 * Responds to a visitor whom a site's access service has refused, if the site asks a machine. `auth_request` can only say 401 or 403, so
 * `$rn_auth_status` has the machine's status, and `$rn_auth_body` the media type and the base64 of its body.
 */
export default function (r: NginxHTTPRequest): void {
  const variables = r.variables
  const given = +(variables.rn_auth_status as string)
  const status = given >= 400 ? given : 401
  const isRedirected = status === 401 && variables.rn_al
  // It tells the logs what has stopped the request. They know the causes of a 401 and a 403.
  if (isRedirected || (status !== 401 && status !== 403)) variables.raft_rule = 'auth'
  const body = (variables.rn_auth_body as string).split(' ')
  if (isRedirected) signIn(r)
  // Without a text, nginx answers as after its own `return`.
  else if (body.length < 2) r.return(status)
  else {
    r.headersOut['Content-Type'] = body[0] as string
    r.return(status, Buffer.from(body[1] as string, 'base64'))
  }
}
