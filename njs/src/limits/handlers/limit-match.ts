/** Compares limits with a request. */

import type { CompiledLimit, LimitCondition } from '../../../../agent/src/types/njs-types.ts'
import { pathOf } from '../../rules/request.ts'
import valuesOf from './limit-fields.ts'

/** What has been read of the request. */
export type Known = { paths?: string[] } & Record<string, string[] | undefined>

/** @returns `found`, with those of the limits whose conditions the request meets */
export default function (
  r: NginxHTTPRequest,
  limits: readonly CompiledLimit[],
  found: CompiledLimit[],
  known: Known,
): CompiledLimit[] {
  for (let at = 0; at < limits.length; at++) {
    const limit = limits[at] as CompiledLimit
    const conditions = limit[4] || []
    let others = found.length
    while (others > 0 && (found[others - 1] as CompiledLimit)[7] !== limit[7]) others--
    let left = conditions.length
    while (left > 0 && meets(r, conditions[left - 1] as LimitCondition, known)) left--
    if (others === 0 && left === 0) found[found.length] = limit
  }
  return found
}

function meets(r: NginxHTTPRequest, condition: LimitCondition, known: Known): boolean {
  const name = condition[0]
  let values = name === '/' ? known.paths : undefined
  if (name === 'host' || name === 'request_method') values = [r.variables[name] as string]
  else if (name === '/' && values === undefined && !/[A-Z;\\]/.test(pathOf(r))) values = [pathOf(r)]
  values ||= valuesOf(r, name, known)
  for (let at = 0; at < values.length; at++) {
    let left = condition.length - 1
    while (left > 0 && !fits(name, values[at] as string, condition[left] as string)) left--
    if (left > 0) return true
  }
  return false
}

function fits(name: string, value: string, wanted: string): boolean {
  if (value === wanted) return true
  if (name !== '/') return name === 'host' && wanted[0] === '*' && value.endsWith(wanted.slice(1))
  if (wanted.endsWith('*')) return value.startsWith(wanted.slice(0, -1))
  if (!value.startsWith(wanted)) return false
  const rest = value.slice(wanted.length)
  // Some servers ignore dots and spaces at the end of a name. Others read a format, as in /login.json.
  return rest[0] === '/' || /^(?:[. ]*(?:\/|$)|\.[^/]*\/?$|\.php\/)/.test(rest)
}
