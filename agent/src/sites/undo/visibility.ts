/**
 * Decides what a caller may do with the objects of the history. The history shows no more than the
 * routes for the objects themselves would: an admin sees everything, a monitor sees everything
 * except tokens and keys, and a token with scopes sees only its sites and rules. A feature with its
 * own undo, such as config sync, checks the caller's rights on the keys of its objects.
 */

import type { RecordedObject } from '../../platform/history/storage.ts'
import { originOf } from '../../platform/http/origin.ts'
import { checkPermission, checkRead, checkWrite } from '../../platform/http/permissions.ts'
import { checkReservedKeys } from '../../platform/http/reserved-keys.ts'
import type { Request } from '../../platform/http/route.ts'
import { type HistoryClient, mayAccess } from '../changes/recording/restoring.ts'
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
  const sees: Visibility['sees'] = object => {
    const extent = ofKind(object.kind)
    if (extent !== 'some' || rights === null) return extent === 'all'
    return mayAccess(kinds, rights, 'read', object)
  }
  return { ofKind, sees }
}

/** Returns who has sent the request, and a test of whether that caller may read or write a key. */
export function historyClientOf(
  request: Pick<Request, 'api' | 'caller' | 'incoming' | 'head'>,
): HistoryClient {
  return {
    origin: originOf(request),
    may(access, key) {
      const bytes = Buffer.from(key)
      const denied = access === 'read' ? checkRead(request, bytes) : checkWrite(request, [bytes])
      // Each check returns a refusal, or null. Reserved keys, such as those of config sync, have
      // stricter rules of access than other keys.
      return !denied && !checkReservedKeys(request.api, request, [{ kind: 'key', bytes }])
    },
  }
}
