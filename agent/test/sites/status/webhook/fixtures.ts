import { once } from 'node:events'
import { createServer, type IncomingHttpHeaders } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import type { Test } from 'tap'
import { listProblems } from '../../../../src/sites/model/problems.ts'
import type { FleetProblem, ReportedProblem } from '../../../../src/types/problems.ts'

export const SECRET = 'T0123-very-secret'

export interface Post {
  readonly target: string
  readonly headers: IncomingHttpHeaders
  readonly json: {
    readonly text: string
    readonly message: string
    readonly begun: readonly { readonly id: string }[]
    readonly ended: readonly { readonly id: string }[]
  }
}

export interface Receiver {
  readonly url: string
  readonly origin: string
  /** the accepted ones */
  readonly posts: Post[]
  /** 0: it never responds */
  status: number
}

/** Like many servers, it repeats the path in its error pages. */
export async function startReceiver(t: Test): Promise<Receiver> {
  const server = createServer((request, response) => {
    void text(request).then(body => {
      const { url: target = '', headers } = request
      if (receiver.status === 200) receiver.posts.push({ target, headers, json: JSON.parse(body) })
      if (receiver.status !== 0)
        response.writeHead(receiver.status, { 'Retry-After': '2' }).end(`POST ${target}`)
    })
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close().closeAllConnections())
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const receiver: Receiver = { url: `${origin}/hooks/${SECRET}`, origin, posts: [], status: 200 }
  return receiver
}

export type Given = Partial<ReportedProblem> & Pick<ReportedProblem, 'alert'>

export function listed(problems: readonly Given[], since = 0): FleetProblem[] {
  return listProblems(problems.map(each => ({ node: null, since, detail: 'broken', ...each })))
}
