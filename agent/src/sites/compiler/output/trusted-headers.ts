/** Passes forwarding headers on only if a trusted proxy has sent the request. sites/rules/proxies/native.ts defines `$rn_via`. */
import { FORWARDING_HEADERS } from '../../../types/forwarding-headers.ts'
import { variableOf } from '../../model/rules/kind.ts'
import { entry, map } from './directives.ts'
import { type Value, variable } from './values.ts'

/**
 * Returns each of `FORWARDING_HEADERS` and of `further` with a variable that has its value, or is empty.
 * @param prefix of the variables' names. The position in the list follows it, so add new headers at the end.
 */
export function trustedHeaders(
  prefix: string,
  further: readonly string[] = [],
): (readonly [name: string, value: Value])[] {
  return [...FORWARDING_HEADERS, ...further].map((header, at) => {
    const name = prefix + at
    const given = variable(variableOf(`header:${header}`))
    // nginx's variable joins a visitor's Client_IP with the proxy's Client-IP.
    const single = map(given, `${name}s`, [entry('~,', ''), entry('default', given)])
    const value = header.endsWith('-IP') ? variable(`${name}s`, [single]) : given
    return [
      header,
      variable(name, [map('$rn_via', name, [entry('', ''), entry('default', value)])]),
    ]
  })
}
