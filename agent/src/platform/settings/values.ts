/** The kinds of values that settings have, each with its error message. */

import { z } from 'zod'
import { parseHostPort } from '../../lib/os/sockets.ts'
import { NODE_ID } from '../../lib/pure/node-id.ts'
import { BUILT_IN_ENGINES, ENGINE_PATH } from '../../store/api/built-in-names.ts'

export const flag = z.boolean()
export const whole = (min: number, max: number) => z.int().min(min).max(max)
export const path = z.string().min(1)

export const nodeName = z
  .string()
  .regex(NODE_ID, 'must be a name of 1 to 64 characters A-Z a-z 0-9 . _ -')

export const machineName = path.refine(
  text => ENGINE_PATH.test(text) || BUILT_IN_ENGINES.some(name => name === text),
  `must be ${BUILT_IN_ENGINES.join(', ')} or the path of an engine`,
)

/** Says which ports are allowed if the address has another one. */
const addressError =
  (form: string, portMin: number) =>
  ({ input }: { readonly input?: unknown }): string => {
    const port = Number(/:(\d+)$/.exec(String(input))?.[1] ?? portMin)
    return port >= portMin && port <= 65_535
      ? `must be ${form}`
      : `must have a port from ${portMin} to 65535`
  }

/** An address that other hosts connect to: host and port are both required. */
export const remoteAddress = z.string().refine(
  text => {
    const address = parseHostPort(text)
    return text.length <= 255 && address !== null && address.host !== '' && address.port > 0
  },
  { error: addressError('host:port', 1) },
)

/** An address to listen on: an empty host means all interfaces, port 0 any free port. */
export const listenAddress = z
  .string()
  .refine(text => parseHostPort(text) !== null, { error: addressError('host:port or :port', 0) })

/** At most 255 characters, because the peer handshake sends it in a field of that length. */
export const baseUrl = z.string().refine(text => {
  if (!/^[!-~]{1,255}$/.test(text) || !URL.canParse(text)) return false
  const { protocol, search, hash, username } = new URL(text)
  return ['http:', 'https:'].includes(protocol) && search + hash + username === ''
}, 'must be a URL like http://host:8100')
