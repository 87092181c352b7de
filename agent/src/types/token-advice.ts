/** How a client gets a token, in the words of the agent's refusals and of the commands. */
import { countOf } from '../lib/pure/format.ts'

export const ADD_TOKEN_COMMAND = 'sudo raft-nginx acl add --name app --rule app/=write'

export const TOKEN_ADVICE = `To make one, run on a voter: ${ADD_TOKEN_COMMAND} (for metrics and status: --role monitor)`

export const TOKEN_NEEDED_TEXT = `Permission denied: send a token as X-Consul-Token or Authorization: Bearer. ${TOKEN_ADVICE}`

/** Whether this is the brief form of `/status`, in place of the whole one, because the request lacked the rights. */
export function isStatusWithheld(
  path: string,
  headers: { readonly 'www-authenticate'?: unknown },
): boolean {
  return path === '/status' && headers['www-authenticate'] !== undefined
}

/** Only the default engine has keys, in which the cluster stores its tokens. @param machine the setting */
export function storesTokens(machine: unknown = 'sqlite-kv'): boolean {
  return machine === 'sqlite-kv'
}

interface RefusedRequests {
  readonly count: number
  /** The method and the path of the last one. */
  readonly request: string
  readonly lastMs: number
}

/** @param where stands after the number of requests, as in `2 requests at node0; the last was …` */
export function refusedText({ count, request, lastMs }: RefusedRequests, where: string): string {
  const time = new Date(lastMs).toISOString().replace(/\.\d+Z$/, 'Z')
  return `${countOf(count, 'request')} ${where}; the last was ${request} at ${time}`
}
