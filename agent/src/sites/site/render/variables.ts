/**
 * Helpers that define nginx variables (`map`) and `limit_conn` zones for the site renderer. Each
 * returns a `Value`: the name to use in a directive, with its definition attached. The compiler
 * writes a definition at http level, once, if some site uses the value.
 */

import { hash } from 'node:crypto'
import {
  block,
  directive,
  entry,
  ifBlock,
  map,
  type Statements,
  set,
  when,
} from '../../compiler/output/directives.ts'
import { type Value, variable, verbatim } from '../../compiler/output/values.ts'
import { formatNetwork, parseNetwork } from '../../model/network.ts'
import { variableOf } from '../../model/rules/kind.ts'

/**
 * The number of hexadecimal digits of the digest that go into a variable's name. With this many
 * digits, a site's owner cannot find options whose variable collides with another site's variable.
 */
const DIGEST_DIGITS = 24

/**
 * Returns a `map` with a fixed name. All sites that use this name must give the same entries.
 * @param name at most 14 characters, so that many names fit into a bucket of nginx's hash table
 */
export function namedMap(name: string, subject: Value, entries: Statements): Value {
  return variable(name, [map(subject, name, entries)])
}

/**
 * Returns a `map` that depends on a site's options. The map's name ends in a digest of its content,
 * so sites with equal options share one map.
 * @param purpose a word of at most 7 characters for the variable's name
 */
export function digestNamedMap(purpose: string, subject: Value, entries: Statements): Value {
  return namedMap(digestName(purpose, [subject.source, entries]), subject, entries)
}

function digestName(purpose: string, content: unknown): string {
  const digest = hash('sha256', JSON.stringify(content)).slice(0, DIGEST_DIGITS)
  return `rn_${purpose}_${BigInt(`0x${digest}`).toString(36)}`
}

/** Returns a variable that is 1 if the visitor's address is in one of these networks. */
export function isInNetworks(networks: readonly string[]): Value {
  const distinct = [...new Set(networks.map(text => formatNetwork(parseNetwork(text))))]
  const name = digestName('from', distinct)
  const entries = distinct.map(network => entry(network, 1))
  return variable(name, [block('geo', [variable(name)], entries)])
}

/**
 * Returns a variable that the directive `set` may change. An empty `map` declares the variable. So
 * it is empty until it is set, and keeps its value in internal redirects and subrequests.
 */
export function settableVariable(name: string): Value {
  return variable(name, [map('', name, [])])
}

/**
 * Returns the name of a zone for `limit_conn`. A request whose key is empty is not counted.
 * @param comments printed before the zone's definition
 */
export function limitZone(
  name: string,
  key: Value,
  size: string,
  comments: Statements = [],
): Value {
  const zone = directive('limit_conn_zone', key, verbatim(`zone=${name}:${size}`))
  return { source: name, definitions: [{ name, statements: [...comments, zone] }] }
}

/** This variable is always empty, so a block `if ($rn_never)` never runs. */
const NEVER = settableVariable('rn_never')

/**
 * Declares variables of the operator's that a site uses, by `set` lines that never run. nginx then
 * still starts after the operator has deleted one.
 */
export function declareVariables(names: readonly string[]): Statements {
  const declarations = names.map(name => set(name, ''))
  return when(names.length > 0, ifBlock([NEVER], declarations))
}

export function responseHeader(name: string): Value {
  return variable(`upstream_${variableOf(`header:${name}`)}`)
}
