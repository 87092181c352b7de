/** The `limit_conn` lines of the operator's `http {}`, which a location with such lines of its own would not inherit. Pure. */
import { type Directive, flatten, named, unescaped } from '../../../nginx/config/syntax.ts'
import { ownVariablesIn } from './access-logs.ts'

interface ConnectionLimit {
  readonly key: string
  /** of its zone */
  readonly size: string
  readonly count: string
}

export interface OperatorLimits {
  readonly limits: readonly ConnectionLimit[]
  /** those in the keys that the operator defines */
  readonly variables: readonly string[]
}

export const NO_OPERATOR_LIMITS: OperatorLimits = { limits: [], variables: [] }

/** With `limit_conn_dry_run` they refuse nothing, and are left out. */
export function operatorLimits(http: readonly Directive[]): OperatorLimits {
  const lines = named(http, 'limit_conn')
  if (lines.length === 0 || named(http, 'limit_conn_dry_run')[0]?.args[0] === 'on')
    return NO_OPERATOR_LIMITS
  const zones = named(http, 'limit_conn_zone').map(({ args }) => args.map(unescaped))
  const limits = lines.flatMap(({ args: [name, count = ''] }) => {
    const start = `zone=${name}:`
    const [key, zone] = zones.find(([, each]) => each?.startsWith(start)) ?? []
    return key && zone ? { key, size: zone.slice(start.length), count } : []
  })
  const keys = limits.map(({ key }) => key)
  return { limits, variables: ownVariablesIn(keys, flatten(http)) }
}
