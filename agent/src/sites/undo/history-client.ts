/**
 * Describes the caller of a history route to features that have their own undo, such as config
 * sync. Such a feature keeps its objects in keys of the store. Before it shows or restores an
 * object, the feature must check the caller's rights on the object's key.
 */

import { originOf } from '../../platform/http/origin.ts'
import { checkRead, checkWrite } from '../../platform/http/permissions.ts'
import { checkReservedKeys } from '../../platform/http/reserved-keys.ts'
import type { Request } from '../../platform/http/route.ts'
import type { HistoryClient } from '../changes/recording/other-kinds.ts'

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
