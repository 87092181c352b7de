import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { Readable } from 'node:stream'
import type { ProcessIo } from '../../src/cli/context.ts'
import { runProgram } from '../../src/main/cli/program.ts'

export interface Ran {
  readonly code: number
  readonly stdout: string
  readonly stderr: string
}

interface Given {
  readonly stdin?: string | Buffer
  readonly env?: ProcessIo['env']
  readonly terminal?: boolean
  readonly interrupted?: AbortSignal
  /** Gets the output while the command runs. */
  readonly onStdout?: (text: string) => void
}

/** Runs one command of `raft-nginx` in this process. */
export async function run(args: readonly string[], given: Given = {}): Promise<Ran> {
  const { stdin = '', env = {}, terminal = false, interrupted } = given
  const out: Buffer[] = []
  const err: Buffer[] = []
  const code = await runProgram(
    args,
    {
      env,
      stdin: Object.assign(Readable.from([Buffer.from(stdin)]), { isTTY: terminal }),
      stdout: {
        isTTY: terminal,
        write: chunk => {
          out.push(Buffer.from(chunk))
          given.onStdout?.(Buffer.from(chunk).toString())
        },
      },
      stderr: { isTTY: terminal, write: chunk => err.push(Buffer.from(chunk)) },
      interrupt: () => interrupted ?? new AbortController().signal,
    },
    { version: '1.2.3', startAgent: async () => {}, startRelay: async () => {} },
  )
  return { code, stdout: Buffer.concat(out).toString(), stderr: Buffer.concat(err).toString() }
}

export interface Seen {
  readonly line: string
  readonly headers: IncomingMessage['headers']
  readonly body: string
}

export interface Speaker {
  /** `host:port` */
  readonly name: string
  readonly seen: Seen[]
  /** The number of connections so far. */
  connections(): number
}

/** Answers a request. `cut` closes the connection instead. */
export type Speech = (
  seen: Seen,
  answer: (status: number, body?: string, headers?: Record<string, string>) => void,
  cut: () => void,
) => void

/** An HTTP server that answers as `speech` says, and records all requests. */
export async function speaker(
  t: { teardown(end: () => void): void },
  speech: Speech,
): Promise<Speaker> {
  const seen: Seen[] = []
  const server = createServer((incoming: IncomingMessage, outgoing: ServerResponse) => {
    let body = ''
    incoming.setEncoding('utf8')
    incoming.on('data', (chunk: string) => {
      body += chunk
    })
    incoming.on('end', () => {
      const line = `${incoming.method} ${incoming.url}`
      const one = { line, headers: incoming.headers, body }
      seen.push(one)
      const answer = (status: number, text = '', headers: Record<string, string> = {}) => {
        const json = text.startsWith('{') || text.startsWith('[')
        const type = json ? 'application/problem+json' : 'text/plain'
        outgoing.writeHead(status, { 'Content-Type': type, ...headers }).end(text)
      }
      speech(one, answer, () => incoming.socket.destroy())
    })
  })
  let count = 0
  server.on('connection', () => count++)
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => {
    server.closeAllConnections()
    server.close()
  })
  const { port } = server.address() as AddressInfo
  return { name: `127.0.0.1:${port}`, seen, connections: () => count }
}

/** Like `speaker`, but refuses the read of a key or of the members that precedes a write, and does not record it. */
export async function writeSpeaker(
  t: { teardown(end: () => void): void },
  speech: Speech,
): Promise<Speaker> {
  const server: Speaker = await speaker(t, (seen, answer, cut) => {
    if (!/^GET \/v1\/(?:kv\/|cluster\/members)/.test(seen.line)) return speech(seen, answer, cut)
    server.seen.pop()
    answer(403, 'Permission denied')
  })
  return server
}
