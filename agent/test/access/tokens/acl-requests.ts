import type { NetConnectOpts } from 'node:net'
import type { Role } from '../../../src/access/tokens/token.ts'
import type { PrefixRule } from '../../../src/platform/http/prefix-rules.ts'
import { type Answer, request as ask } from '../../server/http/raw-client.ts'

export interface CreatedToken {
  readonly accessor: string
  readonly secret: string
}

const ACL = '/v1/cluster/acl'

/** Switches tokens on and returns the first admin token. */
export async function bootstrap(tcp: NetConnectOpts): Promise<CreatedToken> {
  return parseToken(await ask(tcp, `POST ${ACL}/bootstrap`))
}

interface TokenOptions {
  readonly role?: Role
  readonly rules?: readonly PrefixRule[]
  readonly allow?: readonly string[]
  readonly ttl?: string
}

export async function create(
  tcp: NetConnectOpts,
  admin: string,
  options: TokenOptions,
): Promise<CreatedToken> {
  return parseToken(
    await send(tcp, admin, { line: `POST ${ACL}/tokens`, body: JSON.stringify(options) }),
  )
}

/** Sends a request with a token. @param token null: without one */
export function send(
  tcp: NetConnectOpts,
  token: string | null,
  { line, headers = [], body }: { line: string; headers?: readonly string[]; body?: string },
): Promise<Answer> {
  const tokenHeader = token === null ? [] : [`X-Consul-Token: ${token}`]
  return ask(tcp, line, {
    headers: [...tokenHeader, ...headers],
    ...(body !== undefined && { body }),
  })
}

function parseToken(answer: Answer): CreatedToken {
  if (answer.status !== 200) throw new Error(`${answer.status} ${answer.body}`)
  return JSON.parse(answer.body) as CreatedToken
}
