/** The closed list of values that a header can take from the request. */
import { choice, map } from './value-types.ts'

const SOURCES = [
  'client-address',
  'client-port',
  'request-id',
  'request-start',
  'scheme',
  'host',
  'port',
  'method',
  'uri',
  'tls-version',
  'client-certificate',
  'client-certificate-subject',
  'client-certificate-issuer',
  'client-certificate-serial',
  'client-certificate-fingerprint',
  'client-certificate-status',
] as const

export type HeaderSource = (typeof SOURCES)[number]

export const HEADER_SOURCES = map(({ HEADER_NAME }) => HEADER_NAME, choice(...SOURCES), {
  entriesMax: 16,
  ignoresCase: true,
})
