import type { BackendGroup, PoolRow } from '../../../../agent/src/types/njs-types.ts'

/** Gives the visitor of a sticky pool the id of this backend, in place of that of an earlier attempt. */
export default function (r: NginxHTTPRequest, pool: PoolRow, server: string): void {
  const name = pool.balance?.cookie as string
  const groups = [pool as BackendGroup].concat(pool.backups || [])
  const group = groups.find(each => each.servers.indexOf(server) >= 0)
  const id = group?.ids?.[group.servers.indexOf(server)]
  const all = r.headersOut['Set-Cookie'] || []
  const others = all.filter(cookie => !cookie.startsWith(`${name}=`))
  if (id === undefined || (id === r.variables[`cookie_${name}`] && others.length === all.length))
    return
  // A form that another site posts, as after a sign-in, must reach the same backend.
  const reach = r.variables.raft_scheme === 'https' ? '; Secure; SameSite=None' : ''
  r.headersOut['Set-Cookie'] = others.concat(`${name}=${id}; Path=/; HttpOnly${reach}`)
}
