import { featureLevelOf } from '../../../shared/lib/releases.ts'
import { TOO_OLD_FOR } from '../../../shared/model/upgrade-messages.ts'
import { type Refusal, type Reply, refuse } from '../../http/reply.ts'

/** What versions 1.0 and later say about a path that they do not know. */
const NO_ROUTE = /there is no such resource|no route has this path/
/** What version 1.1 says about a site or a group. */
const NO_KIND = /is no kind of rule/

/** What to tell the client if the leader does not know the route, or the kind of rule. Null: the leader has understood the request. */
export function refusalOfOlderLeader(
  reply: Reply,
  featureLevel: number,
  ifRouteIsUnknown: Refusal,
): Refusal | null {
  if (
    reply.status === 400 &&
    featureLevel < featureLevelOf('1.2') &&
    NO_KIND.test(String(reply.body))
  ) {
    const { code, detail } = JSON.parse(String(reply.body)) as Pick<Refusal, 'code' | 'detail'>
    return refuse(400, code, `${detail}. ${TOO_OLD_FOR.newerKinds}`)
  }
  const isUnknown = reply.status === 404 && NO_ROUTE.test(String(reply.body))
  return isUnknown ? ifRouteIsUnknown : null
}
