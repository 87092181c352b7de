/** Three real agents and nginxes that serve one site with rules. Import it inside `withEdgeNginx`. */
import { readFileSync } from 'node:fs'
import http from 'node:http'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { runProgram } from '../../../agent/src/main/cli/program.ts'
import type { RuleChange } from '../../../agent/src/sites/model/rules/api-types.ts'
import { until } from '../../../scripts/lib/until.ts'
import { type ClusterOptions, startAgentCluster } from '../gateway/agent-cluster.ts'
import { ENGINE, freePort, type TestScope } from '../gateway/mock-cluster.ts'

export interface Visit {
  /** default: shop.example */
  readonly host?: string
  /** the client's address, in 127.0.0.0/8 */
  readonly from?: string
  readonly method?: string
  readonly body?: string
  readonly headers?: Readonly<Record<string, string>>
}

export interface Page {
  readonly status: number
  readonly headers: http.IncomingHttpHeaders
  readonly body: string
}

export interface FleetOptions extends Pick<ClusterOptions, 'onDisk' | 'args' | 'rules' | 'builds'> {
  /** configuration at http level for the gateway `at` */
  readonly site: (port: number, at: number) => string
}

/** Workers of each gateway. */
const WORKERS = [1, 4, 2]

/** Resolves when every nginx knows that there are no rules. */
export async function startSiteManager(t: TestScope, { site, ...options }: FleetOptions) {
  const ports = [await freePort(), await freePort(), await freePort()]
  const engine = ENGINE.includes('qjs') ? 'js_engine qjs;\n' : ''
  const sites = (at: number) => new Map([['site.conf', engine + site(ports[at] ?? 0, at)]])
  const { nodes } = await startAgentCluster(t, { ...options, sites, workers: WORKERS })
  const agents = nodes.map(({ httpPort }) => `http://127.0.0.1:${httpPort}`)
  const get = (at: number, path: string, visit: Visit = {}) =>
    fetchPage(ports[at] ?? 0, path, visit)
  for (const agent of agents) {
    await until('nginx has the rules', async () => {
      const answer = await fetch(`${agent}/v1/rules`).catch(() => null)
      return (await answer?.text())?.includes('"following"') === true
    })
  }
  /** Runs `raft-nginx` with this input. */
  const pipe = (input: string | Buffer, ...words: string[]) =>
    runCommand(['--endpoint', agents.join(), ...words], input)
  return {
    nodes,
    ports,
    get,
    pipe,
    cli: (...words: string[]) => pipe('', ...words),
    /** @throws Error if the changes are refused */
    change: (...changes: RuleChange[]) =>
      until('the rules are written', async () => {
        const body = JSON.stringify({ changes })
        const answer = await fetch(`${agents[0]}/v1/rules?force=true`, { method: 'POST', body })
        const detail = await answer.text()
        if (answer.status === 400) throw new Error(detail)
        return answer.ok
      }),
    /** Waits until each gateway gives such an answer. */
    untilAll: async (path: string, visit: Visit, holds: (page: Page) => boolean) => {
      for (const at of ports.keys()) {
        let last: Page | null = null
        await until(`gateway ${at} answers ${path} as expected`, async () => {
          last = await get(at, path, visit)
          return holds(last)
        }).catch((error: unknown) => {
          throw new Error(`${error}; its last answer: ${JSON.stringify(last)}`)
        })
      }
    },
  }
}

export type Fleet = Awaited<ReturnType<typeof startSiteManager>>

export async function runCommand(words: readonly string[], input: string | Buffer) {
  const output = { stdout: '', stderr: '' }
  const stream = (name: keyof typeof output) => ({
    write: (chunk: string | Uint8Array) => {
      output[name] += chunk
    },
  })
  const io = {
    env: {},
    stdin: Readable.from([Buffer.from(input)]),
    stdout: stream('stdout'),
    stderr: stream('stderr'),
    interrupt: () => new AbortController().signal,
  }
  const refuse = () => Promise.reject(new Error('the fleet starts its own processes'))
  const code = await runProgram(words, io, { version: '0', startAgent: refuse, startRelay: refuse })
  return { code, ...output }
}

export function fetchPage(port: number, path: string, visit: Visit): Promise<Page> {
  const { host = 'shop.example', from: localAddress, method } = visit
  const headers = { Host: host, ...visit.headers }
  return new Promise((resolve, reject) => {
    const options = { host: '127.0.0.1', port, path, method, localAddress, headers, agent: false }
    const request = http.request(options, answer => {
      const head = { status: answer.statusCode ?? 0, headers: answer.headers }
      text(answer).then(body => resolve({ ...head, body }), reject)
    })
    request.on('error', reject).end(visit.body)
  })
}

/** The first block in this language after a heading of a page in agent/docs/topics, such as `rules.md`. */
export function pasted(page: string, heading: string, language = 'nginx'): string {
  const whole = readFileSync(new URL(`../../../agent/docs/topics/${page}`, import.meta.url), 'utf8')
  const block = whole.split(`# ${heading}\n`)[1]?.split(`\`\`\`${language}\n`)[1]?.split('```')[0]
  if (block === undefined) throw new Error(`${page} has no ${language} block after "${heading}"`)
  return block
}
