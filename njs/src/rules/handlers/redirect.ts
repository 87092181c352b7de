import type { RedirectAction } from '../../../../agent/src/types/njs-types.ts'
import matchesOf from '../patterns.ts'
import { pathOf } from '../request.ts'
import type { Rows } from '../rows.ts'
import redirectTo from './redirect-to.inner.ts'

export default function redirect(r: NginxHTTPRequest, head: string, rows: Rows): number {
  const matches = matchesOf<RedirectAction>(r, ['redirect', head, rows], pathOf(r))
  return matches === null ? 0 : redirectTo(r, matches)
}
