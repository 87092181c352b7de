/** The result of a command or query as JSON. `Received` in definition.ts states the same rules for the types. */
import { BadValue, isPlainObject, kindOf } from './bad-value.ts'
import { DEPTH_MAX } from './cbor/encode.ts'

const encoder = new TextEncoder()

/** @throws BadValue for what `JSON.stringify` would drop or falsify */
export function encodeResult(result: unknown): Uint8Array {
  return encoder.encode(`${jsonOf(result, [{ result }])}\n`)
}

/** Encodes any value by the rules for results. @param name stands for the value in errors */
export function jsonText(value: unknown, name: string): string {
  return jsonOf(value, [{ [name]: value }])
}

function jsonOf(value: unknown, ancestors: object[]): string {
  if (value === undefined || value === null) return 'null'
  if (typeof value === 'string') return JSON.stringify(value)
  if (typeof value === 'boolean' || Number.isFinite(value)) return String(value)
  if (typeof value === 'bigint') return `"${value}"`
  if (typeof value !== 'object') {
    throw unsendable([...ancestors, value], typeof value === 'number' ? `${value}` : kindOf(value))
  }
  if (ancestors.includes(value)) {
    throw new BadValue([...ancestors, value], ' refers to an object that contains it')
  }
  if (ancestors.push(value) > DEPTH_MAX + 1) {
    throw new BadValue(ancestors, ` is nested more than ${DEPTH_MAX} levels deep`)
  }
  const json = objectJson(value, ancestors)
  ancestors.pop()
  return json
}

/** @param chain ends with `value` */
function objectJson(value: object, chain: object[]): string {
  if (Array.isArray(value) || value instanceof Set) return listJson(value, chain)
  if (value instanceof Map) return `[${Array.from(value, pair => listJson(pair, chain)).join()}]`
  if (value instanceof Uint8Array) return `"${Buffer.from(value).toString('base64')}"`
  if (value instanceof Date && Number.isNaN(value.getTime())) {
    throw unsendable(chain, 'an invalid Date')
  }
  if ('toJSON' in value && typeof value.toJSON === 'function') return jsonOf(value.toJSON(), chain)
  if (!isPlainObject(value)) throw unsendable(chain, kindOf(value))
  return fieldsJson(value, chain)
}

function listJson(items: Iterable<unknown>, chain: object[]): string {
  const texts: string[] = []
  for (const item of items) texts.push(jsonOf(item, chain))
  return `[${texts.join()}]`
}

function fieldsJson(value: object, chain: object[]): string {
  let json = ''
  for (const name of Object.keys(value)) {
    const field: unknown = Reflect.get(value, name)
    if (field !== undefined) json += `${json && ','}${JSON.stringify(name)}:${jsonOf(field, chain)}`
  }
  return `{${json}}`
}

function unsendable(chain: readonly unknown[], what: string): BadValue {
  return new BadValue(chain, ` is ${what}, which cannot be sent as JSON`)
}
