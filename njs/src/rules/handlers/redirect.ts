import { matchesOf } from '../patterns.ts'
import { pathOf } from '../request.ts'
import redirectTo, { type Target } from './redirect-to.ts'

export default function redirect(r: NginxHTTPRequest, head: string): number {
  const matches = matchesOf<Target>(r, 'redirect', head, pathOf(r))
  return matches === null ? 0 : redirectTo(r, matches)
}
