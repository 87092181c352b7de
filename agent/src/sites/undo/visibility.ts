/**
 * Decides which objects of the change history a caller may read in `log` and `diff`. The history
 * shows no more than the routes for the objects themselves would: an admin sees everything, a
 * monitor sees everything except tokens and keys, and a token that is limited to some sites or
 * rules ("scopes") sees only those. An object is one thing that a change has touched, such as a
 * site or a token.
 */

import type { RecordedObject } from '../../platform/history/storage.ts'
import { checkPermission } from '../../platform/http/permissions.ts'
import type { Request } from '../../platform/http/route.ts'
import { mayAccess } from '../changes/recording/restoring.ts'
import { authorOf } from '../changes/requests.ts'
import type { RuleKind } from '../model/rules/kind.ts'

/** The kinds of objects that a monitor may not see. */
const FOR_ADMINS_ONLY = ['token', 'acl', 'join-token', 'keys', 'key-versions']

export interface Visibility {
  /**
   * Returns which objects of a kind the caller may see. If the result is `some`, the method `sees`
   * must be asked about each object.
   */
  ofKind(kind: string): 'all' | 'some' | 'none'
  sees(object: RecordedObject): boolean
}

export function visibilityOf(request: Request, kinds: readonly RuleKind[]): Visibility {
  const rights = authorOf(request).rights()
  // `checkPermission` returns a refusal, or null.
  const isMonitor = checkPermission(request.caller, 'monitor') === null
  const ofKind: Visibility['ofKind'] = name => {
    // A caller without restrictions has no `rights` object.
    if (rights === null) return 'all'
    if (isMonitor) return FOR_ADMINS_ONLY.includes(name) ? 'none' : 'all'
    const kind = kinds.find(candidate => candidate.name === name)
    return kind ? rights.readAccess(kind) : 'none'
  }
  return {
    ofKind,
    sees(object) {
      const extent = ofKind(object.kind)
      return extent === 'some' && rights
        ? mayAccess(kinds, rights, 'read', object)
        : extent === 'all'
    },
  }
}
