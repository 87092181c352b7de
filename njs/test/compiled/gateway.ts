/** One node of a real cluster, as its operator and its visitors use it. */

import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import http from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { messageOf } from '../../../agent/src/lib/pure/error-message.ts'
import {
  COMPILE_PATH,
  type FleetRules,
  GATEWAYS_PATH,
} from '../../../agent/src/sites/model/gateways/report.ts'
import type { RuleChange, RuleList } from '../../../agent/src/sites/model/rules/api-types.ts'
import type { GatewayReport } from '../../../agent/src/types/gateways/rules-status.ts'
import { signalProcess } from '../../../agent/test/whole-cluster/harness.ts'
import {
  gatewayErrorLog,
  gatewayPid,
  gatewayServer,
  startGateway,
} from '../../../scripts/lib/gateway-server.ts'
import { agentUrl, type NodePlace } from '../../../scripts/lib/layout.ts'
import { GRACE_MS } from '../../../scripts/lib/operations.ts'
import { childrenOf, commandLine, endServer } from '../../../scripts/lib/processes.ts'
import { until } from '../../../scripts/lib/until.ts'

export interface Reply {
  readonly status: number
  /** names in lower case; a repeated field is there several times */
  readonly headers: readonly (readonly [name: string, value: string])[]
  readonly body: string
}

export function headerOf({ headers }: Reply, name: string): string | undefined {
  return headers.find(each => each[0] === name)?.[1]
}

export function send(options: http.RequestOptions): Promise<Reply> {
  return new Promise((resolve, reject) => {
    const all = {
      host: '127.0.0.1',
      agent: false,
      maxHeaderSize: 1 << 20,
      timeout: 20_000,
      ...options,
    }
    const request = http.request(all, response => {
      const { rawHeaders: raw, statusCode: status = 0 } = response
      const headers = raw.flatMap((name, at) =>
        at % 2 === 0 ? [[name.toLowerCase(), raw[at + 1] ?? ''] as const] : [],
      )
      text(response).then(body => resolve({ status, headers, body }), reject)
    })
    request.on('timeout', () => request.destroy(new Error('no response')))
    request.on('error', reject).end()
  })
}

export class Gateway {
  readonly node: NodePlace

  constructor(node: NodePlace) {
    this.node = node
  }

  /** Those that accept connections. */
  workers(): number[] {
    const master = gatewayPid(this.node)
    return childrenOf(master ?? 0).filter(pid => commandLine(pid) === 'nginx: worker process')
  }

  get sites(): string {
    return join(this.node.prefix, 'sites')
  }

  writeSite(text: string, name = 'site.conf'): void {
    mkdirSync(this.sites, { recursive: true })
    writeFileSync(join(this.sites, name), text)
  }

  /** As `nginx -s reload`. Resolves when only new workers accept connections. */
  async reload(): Promise<void> {
    const old = this.workers()
    const logged = this.errorLog().length
    signalProcess(gatewayPid(this.node), 'SIGHUP')
    await until('nginx has new workers', () => {
      // The compiler's `nginx -t` may hold a new port for a moment. nginx logs that, and tries again.
      const refusal = /.*\[emerg\](?!.*Address already in use).*/.exec(
        this.errorLog().slice(logged),
      )
      if (refusal !== null) throw new Error(refusal[0])
      const workers = this.workers()
      return workers.length > 0 && !workers.some(pid => old.includes(pid))
    })
  }

  /** Resolves when there is a worker, without having sent a request. */
  async restart(): Promise<void> {
    await endServer(gatewayServer(this.node), GRACE_MS)
    const started = await startGateway(this.node)
    await until('nginx has a worker', () => {
      if (started.ended() !== null)
        throw new Error(`nginx has ended: ${this.errorLog().slice(-1000)}`)
      return this.workers().length > 0
    })
  }

  /** Without the failures of the probe that waits for the start: it can reach nginx before the agent has opened its socket. */
  errorLog(): string {
    const log = readFileSync(gatewayErrorLog(this.node), 'utf8')
    return log.replace(/^.* connect\(\) to unix:.* request: "GET \/readyz .*\n/gm, '')
  }

  /** @throws Error if the changes are refused */
  async change(changes: readonly RuleChange[]): Promise<void> {
    await until('the rules are stored', async () => {
      const body = JSON.stringify({ changes })
      const response = await fetch(`${agentUrl(this.node)}/v1/rules?force=true`, {
        method: 'POST',
        body,
      })
      const detail = await response.text()
      if (response.status === 400) throw new Error(detail)
      return response.ok
    })
  }

  async report(): Promise<GatewayReport> {
    const response = await fetch(agentUrl(this.node) + GATEWAYS_PATH)
    const { gateways } = (await response.json()) as FleetRules
    const own = gateways.find(({ node }) => node === this.node.id)
    if (!own?.rules) throw new Error(`no report: ${JSON.stringify(own)}`)
    return own.rules
  }

  /** Waits until this index in the gateway's report is that of the newest rules. */
  async untilNewest(field: 'inForce' | 'written' | 'compiled'): Promise<void> {
    let last: GatewayReport | null = null
    await until(`the newest rules are ${field}`, async () => {
      last = await this.report()
      return last[field] === last.latest && (field !== 'compiled' || last.isSettled)
    }).catch((error: unknown) => {
      throw new Error(`${messageOf(error)}: ${JSON.stringify(last)}`)
    })
  }

  /** As `raft-nginx rules compile`. */
  async compile(): Promise<void> {
    await (await fetch(agentUrl(this.node) + COMPILE_PATH, { method: 'POST', body: '{}' })).text()
    await this.untilNewest('compiled')
  }

  /** Whether every worker has the marker with which its requests run no script. */
  isMarked(): boolean {
    const folder = `${this.node.socket}.now`
    const names = existsSync(folder) ? readdirSync(folder) : []
    return this.workers().every(pid =>
      names.some(name => existsSync(join(folder, name, `${pid}.0`))),
    )
  }

  async rules(): Promise<RuleList> {
    return (await fetch(`${agentUrl(this.node)}/v1/rules?limit=1000`)).json() as Promise<RuleList>
  }
}
