import { isListed } from '../addresses.ts'
import { blame } from '../memory.ts'
import isChallenge from './is-challenge.ts'

export default function deny(r: NginxHTTPRequest, head: string): number {
  if (!isListed(r, 'deny', head)) return 0
  const id = blame()
  if (r.variables.raft_allowed === '1' || (r.uri[1] === '.' && isChallenge(r))) return 0
  blame(id)
  return 403
}
