/** What the commands that move a state machine's data share. */
import { Agent } from 'node:http'
import { answerError, jsonRequest, parseBody } from '../../cli/client.ts'
import type { Context } from '../../cli/context.ts'
import { sizeText } from '../../lib/pure/format.ts'

/** How long a node may take to copy or receive a large file. */
export const TRANSFER_MS = 180_000
const PROGRESS_MS = 5_000

type Post = <Result>(path: string, body: object) => Promise<Result>

/** Its requests share their connections. For each new local one, the agent would search the host's sockets for its user. */
export function keepingConnections(context: Context): Context {
  const connections = new Agent({ keepAlive: true })
  const endpoints = context.client.endpoints.map(endpoint => ({ connections, ...endpoint }))
  return { ...context, client: context.client.with({ endpoints }) }
}

/** None of these requests changes the cluster's data, so a preview may send them too. They throw `CommandError`. */
export function dataRequests(context: Context, waitMs: number, signal?: AbortSignal): Post {
  const timeoutMs = Math.max(context.client.timeoutMs, waitMs)
  // One client for all of them, so that they go to one node.
  const client = keepingConnections(context).client.with({ mayWrite: true, timeoutMs })
  return async (path, body) => {
    const request = { ...jsonRequest('POST', path, body), repeatable: true }
    const answer = await client.send(signal ? { ...request, signal } : request)
    if (answer.status >= 300) throw answerError(answer)
    return parseBody(answer)
  }
}

/** Returns a function that now and then says on standard error how many bytes are done. @param verb such as `sent` */
export function progressOf(
  { stderr }: Context,
  verb: string,
  total: number,
): (done: number) => void {
  let shownAt = performance.now()
  return done => {
    if (performance.now() < shownAt + PROGRESS_MS) return
    shownAt = performance.now()
    stderr.write(`${verb} ${sizeText(done)} of ${sizeText(total)}\n`)
  }
}
