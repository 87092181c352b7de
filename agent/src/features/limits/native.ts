/** Rate limits on the compiled way. Counting needs njs, so nginx only finds out whether a request may meet a limit. */
import type { CompiledLimit } from '../../platform/njs-types.ts'
import type { NativePart, Trigger } from '../../platform/rules/compiled.ts'
import { conditionsOf, placesOf } from './rows.ts'

/** nginx refuses a configuration that names a variable which does not exist. */
const KNOWN_VARIABLE = /^(?:host|request_method|(?:http|cookie|arg)_\w+)$/

export function nativeLimits(
  limits: readonly CompiledLimit[],
  allRows: ReadonlyMap<string, string>,
): NativePart {
  const rows = [...allRows].filter(([name]) => name.startsWith('limit#'))
  const [only, second] = limits.filter(limit => limit[4] === 0)
  if (only === undefined || second !== undefined || only[3] !== 'ip' || only[5]) {
    return { rows, triggers: limits.flatMap(triggersOf) }
  }
  // For njs/src/limits/only-limit.ts. A `map` ignores case, so the mark tells it from other limits.
  const [costMs, capacityMs, prefix] = only
  const text = [
    `js_var $raft_bucket "${prefix}$remote_addr";`,
    `js_var $raft_cost ${costMs};`,
    `js_var $raft_capacity ${capacityMs};`,
  ].join('\n')
  const triggers = limits.filter(limit => limit !== only).flatMap(triggersOf)
  return { rows, triggers, text, look: 'LIMIT!' }
}

function triggersOf(limit: CompiledLimit): Trigger[] {
  const known = [...conditionsOf(limit)].filter(
    ([variable, values]) =>
      variable === '/' ||
      (KNOWN_VARIABLE.test(variable) &&
        // `var:host=…` may ask for any text.
        (variable !== 'host' || values.every(host => /^(?:\*\.)?[\w-]+(?:\.[\w-]+)*$/.test(host)))),
  )
  return placesOf(new Map(known)).map(({ values, path }) => ({
    host: values.find(([variable]) => variable === 'host')?.[1],
    fields: values.filter(([variable]) => variable !== 'host'),
    path: { type: 'prefix', text: path },
  }))
}
