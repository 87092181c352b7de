/** Whether a request is in strict mode: see platform/strict.ts. */
import { z } from 'zod'
import { Records } from '../platform/records.ts'
import type { StrictSetting } from '../platform/strict.ts'
import type { Api, Exchange } from './exchange.ts'
import { query } from './operation.ts'
import { type Refusal, refuse } from './reply.ts'

export const STRICT_SETTING = new Records<StrictSetting>('strict')

/** Spread it into a route that has warnings. A parameter, because a follower of any version passes that on to the leader. */
export const WITH_STRICT_MODE = {
  parameters: [
    query(
      'strict',
      "`true`: refuse what looks like a mistake. `false`: only warn. Default: the cluster's setting.",
      z.enum(['true', 'false']),
    ),
  ],
  guard(_: unknown, { target }: Pick<Exchange, 'target'>): Refusal | null {
    const given = target.query.get('strict')
    if (given === undefined || given === 'true' || given === 'false') return null
    return refuse(400, 'BAD_QUERY', 'strict must be true or false')
  },
}

export async function isClusterStrict({ node }: Pick<Api, 'node'>): Promise<boolean> {
  return (await STRICT_SETTING.get(node))?.json().strict === true
}

export async function isStrict(api: Api, target: Exchange['target']): Promise<boolean> {
  const given = target.query.get('strict')
  return given === undefined ? isClusterStrict(api) : given === 'true'
}
