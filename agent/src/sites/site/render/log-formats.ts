/**
 * Defines the two formats of a site's own access log (option `accessLog`), `combined` and `json`,
 * as the arguments of `log_format`. access-log.ts writes the directives.
 */
import { entry } from '../../compiler/output/directives.ts'
import { concat, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import { digestNamedMap, namedMap } from './variables.ts'

/** Returns the value to log in place of one of nginx's variables. */
export type Lookup = (name: string) => Value

/** nginx's built-in format `combined`. */
export const COMBINED =
  '$remote_addr - $remote_user [$time_local] "$request" $status $body_bytes_sent "$http_referer" "$http_user_agent"'

/**
 * The fields of a JSON line: the key, the name of the nginx variable, and the type. The default
 * type is a string. The type `bytes` marks a string that the visitor controls, and that may
 * therefore be invalid UTF-8.
 */
const JSON_FIELDS: readonly (readonly [key: string, name: string, type?: 'number' | 'bytes'])[] = [
  ['time', 'time_iso8601'],
  ['client', 'remote_addr'],
  ['user', 'remote_user', 'bytes'],
  ['scheme', 'raft_scheme'],
  ['host', 'host', 'bytes'],
  ['method', 'request_method'],
  ['uri', 'request_uri', 'bytes'],
  ['protocol', 'server_protocol'],
  ['status', 'status', 'number'],
  ['bytes', 'body_bytes_sent', 'number'],
  ['duration', 'request_time', 'number'],
  ['referer', 'http_referer', 'bytes'],
  ['user_agent', 'http_user_agent', 'bytes'],
  ['request_id', 'request_id'],
  ['backend', 'upstream_addr'],
  ['backend_status', 'upstream_status'],
  ['backend_duration', 'upstream_response_time'],
  ['cache', 'upstream_cache_status'],
]

/** Matches a run of ASCII, or one valid UTF-8 sequence of 2, 3 or 4 bytes (RFC 3629, section 4). */
const UTF8_CHARACTER = [
  String.raw`[\x00-\x7f]++`,
  String.raw`[\xc2-\xdf][\x80-\xbf]`,
  String.raw`(?:\xe0[\xa0-\xbf]|[\xe1-\xec\xee\xef][\x80-\xbf]|\xed[\x80-\x9f])[\x80-\xbf]`,
  String.raw`(?:\xf0[\x90-\xbf]|[\xf1-\xf3][\x80-\xbf]|\xf4[\x80-\x8f])[\x80-\xbf]{2}`,
].join('|')
/** Matches from the first byte that is not valid UTF-8 to the last byte that is not ASCII. */
const INVALID_PART = String.raw`~(?s)^((?:${UTF8_CHARACTER})*+).*[\x80-\xff](.*)`

/**
 * The status without leading zeros. nginx logs `000` if it has sent no response, and `000` is not a
 * valid JSON number.
 */
const STATUS = namedMap('rn_json_status', variable('status'), [entry('~^0*(.+)', '$1')])

/** Returns the arguments for one JSON object per line: `{"time":"$time_iso8601",…}`. */
export function jsonFormat(lookup: Lookup): Value[] {
  const fields = JSON_FIELDS.map(([key, name, type], index) => {
    const start = verbatim(`${index === 0 ? '{' : ','}"${key}":`)
    if (type === 'number') return concat([start, name === 'status' ? STATUS : variable(name)])
    const value = type === 'bytes' ? asUtf8(lookup(name)) : lookup(name)
    return concat([start, verbatim('"'), value, verbatim('"')])
  })
  return [verbatim('escape=json'), concat([...fields, verbatim('}')])]
}

/**
 * Returns a variable in which invalid UTF-8 is replaced by U+FFFD. With `escape=json`, nginx
 * escapes only quotes, backslashes and control characters. An invalid byte would reach the log, and
 * make a strict JSON parser fail.
 */
function asUtf8(value: Value): Value {
  return digestNamedMap('utf8', value, [entry(INVALID_PART, '$1\uFFFD$2'), entry('default', value)])
}
