/** The limits whose conditions a request meets. agent/src/features/limits/rows.ts describes the rows. */

import type {
  CompiledLimit,
  LimitCondition,
  LimitIndex,
  LimitShape,
} from '../../../../agent/src/platform/njs-types.ts'
import { pathOf } from '../../rules/request.ts'
import type { Rows } from '../../rules/rows.ts'

/** @param index a text: the head row, from an agent of 1.1.0 */
export default function (
  r: NginxHTTPRequest,
  index: LimitIndex | string,
  rows: Rows,
): readonly CompiledLimit[] {
  const isOld = typeof index === 'string'
  let text = isOld ? byHead(r, index, rows) : ''
  for (let at = 0; !isOld && at < index[1].length; at++) {
    text += byShape(r, index[1][at] as LimitShape, rows)
  }
  const general = isOld ? [] : index[0]
  if (text === '') return general
  const found = JSON.parse(`[${text.slice(1)}]`) as CompiledLimit[]
  const ids = found.map(limit => limit[7])
  return general.concat(
    found.filter((limit, at) => ids.indexOf(limit[7]) === at && meets(r, limit[4] || [])),
  )
}

function byShape(r: NginxHTTPRequest, shape: LimitShape, rows: Rows): string {
  const variables = shape[2]
  let name = shape[0]
  for (let at = 0; at < variables.length; at++) {
    const value = r.variables[variables[at] as string] || ''
    name += ` ${at === 0 && shape[1] > 0 ? value.split('.').slice(-shape[1]).join('.') : value}`
  }
  const lengths = shape[3]
  const path = pathOf(r)
  let text = ''
  for (let at = 0; at < lengths.length && (lengths[at] as number) <= path.length; at++) {
    text += rows(`${name} ${path.slice(0, lengths[at])}`) ?? ''
  }
  return text
}

function byHead(r: NginxHTTPRequest, head: string, rows: Rows): string {
  const path = pathOf(r)
  const end = path.indexOf('/', 1)
  const ofPath = rows(`limit ${end < 0 ? path : path.slice(0, end)}`)
  return head.slice(2) + (rows(`limit ${r.variables.host}`) ?? '') + (ofPath ?? '')
}

function meets(r: NginxHTTPRequest, conditions: readonly LimitCondition[]): boolean {
  for (let at = 0; at < conditions.length; at++) {
    const condition = conditions[at] as LimitCondition
    const name = condition[0]
    const value = name === '/' ? pathOf(r) : r.variables[name] || ''
    let left = condition.length - 1
    while (left > 0 && !fits(name, value, condition[left] as string)) left--
    if (left === 0) return false
  }
  return true
}

function fits(name: string, value: string, wanted: string): boolean {
  if (value === wanted) return true
  if (name === '/')
    return value.startsWith(wanted.endsWith('*') ? wanted.slice(0, -1) : `${wanted}/`)
  return name === 'host' && wanted[0] === '*' && value.endsWith(wanted.slice(1))
}
