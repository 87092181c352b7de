import { isListed } from '../addresses.ts'
import { row } from '../memory.ts'
import { isLive } from '../rows.ts'

/** `$raft_allowed`: '1' if the client is on the allow list, else ''. */
export default function allowed(r: NginxHTTPRequest): string {
  const head = isLive(r, 'allow') ? row('allow') : '!'
  return head !== undefined && isListed(r, 'allow', head) ? '1' : ''
}
