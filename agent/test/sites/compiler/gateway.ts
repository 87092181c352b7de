/** A real nginx with our snippets and a real compiler. The agent's side runs in the test, and fills no memory. */

import { mkdirSync, realpathSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { writeAgentConfig } from '../../../../scripts/lib/agent-server.ts'
import {
  gatewayPid,
  gatewayServer,
  renderGateway,
  startGateway,
} from '../../../../scripts/lib/gateway-server.ts'
import { DEFAULT_SHAPE, type NodePlace, placeOf, ROOT } from '../../../../scripts/lib/layout.ts'
import { endServer, killServer, launch, type Started } from '../../../../scripts/lib/processes.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { sendRequest } from '../../../src/lib/os/http-request.ts'
import { runNginx } from '../../../src/nginx/nginx-binary.ts'
import { NginxControl } from '../../../src/nginx/nginx-control.ts'
import { workersOf } from '../../../src/nginx/nginx-processes.ts'
import { serveCompiler } from '../../../src/sites/compiler/agent/feature.ts'
import type { GatewayState } from '../../../src/sites/compiler/agent/service.ts'
import { compilerSocketPath } from '../../../src/sites/compiler/protocol.ts'
import { statusFields } from '../../../src/sites/model/gateways/state.ts'
import type { GatewayRules } from '../../../src/types/gateways/rules-status.ts'
import { NGINX } from '../../nginx-program.ts'
import { freeBasePort, temporaryDirectory } from '../../whole-cluster/harness.ts'
import { type FakeOptions, FakeRules } from './fake-rules.ts'

export class Gateway {
  readonly node: NodePlace
  readonly directory: string
  readonly control: NginxControl
  rules!: FakeRules
  closeAgent = (): void => {}
  readonly #t: Test

  constructor(t: Test, node: NodePlace) {
    this.#t = t
    this.node = node
    this.directory = join(node.directory, 'compiled')
    const paths = { binary: NGINX, mainFile: this.path('nginx.conf'), prefix: node.prefix }
    this.control = new NginxControl({ ...paths, pidFile: null })
    t.teardown(async () => {
      this.closeAgent()
      await killServer(gatewayServer(node))
    })
  }

  path(name: string): string {
    return join(this.node.prefix, name)
  }

  /** The directory to which the link leads. */
  get generation(): string {
    return realpathSync(this.path('raft-compiled'))
  }

  /** Process ids of the workers that accept connections. */
  get workers(): number[] {
    const workers = workersOf(gatewayPid(this.node) ?? 0)
    return workers.filter(({ isDraining }) => !isDraining).map(({ pid }) => pid)
  }

  /** @param lines further directives of the site's server */
  writeSite(lines = ''): void {
    const server = `listen ${this.node.host}:${this.node.gatewayPort}; server_name shop.example;`
    const rules = 'include snippets/raft-nginx/rules.conf;'
    const text = `server { ${server} ${rules} ${lines} location / { return 204; } }\n`
    writeFileSync(this.path('sites/shop.conf'), text)
  }

  async startAgent(options: Omit<FakeOptions, 'clock'>, isTrusted = true): Promise<FakeRules> {
    this.closeAgent()
    this.rules = new FakeRules({ ...options, clock: new SystemClock() })
    this.rules.isTrusted = isTrusted
    this.closeAgent = await serveCompiler(compilerSocketPath(this.node.socket), this.rules.service)
    return this.rules
  }

  startCompiler(env: Readonly<Record<string, string>> = {}, directory = this.directory): Started {
    const args = [
      ...[join(ROOT, 'agent/dist/cli/raft-nginx.js'), 'compiler', '--dir', directory],
      ...['--config', this.node.configFile, '--main', this.path('nginx.conf')],
      ...['--nginx', NGINX, '--prefix', this.node.prefix],
    ]
    const compiler = launch({ program: process.execPath, args, env })
    this.#t.teardown(() => compiler.end())
    return compiler
  }

  async startNginx(): Promise<void> {
    await startGateway(this.node)
    await until('nginx has a worker', () => this.workers.length > 0)
  }

  async stopNginx(): Promise<void> {
    await endServer(gatewayServer(this.node), 5_000)
  }

  /** Whether nginx would start. */
  passesTest(): boolean {
    return runNginx(NGINX, ['-t', '-p', this.node.prefix, '-c', this.path('nginx.conf')]).ok
  }

  /** The status for a visitor of the site. */
  async visit(path = '/'): Promise<number> {
    const { host, gatewayPort: port } = this.node
    const request = { host, port, path, headers: { Host: 'shop.example' } }
    return (await sendRequest({ ...request, timeoutMs: 10_000, bytesMax: 65_536 })).status
  }

  /** @throws Error with the last state */
  async reaches(what: string, check: (state: GatewayRules) => boolean): Promise<GatewayRules> {
    const { service } = this.rules
    await until(what, () => check(withTexts(service.state()))).catch((cause: Error) => {
      throw new Error(`${cause.message}: ${JSON.stringify(service.state())}`)
    })
    return withTexts(service.state())
  }

  isVerified(): Promise<void> {
    const isSame = () => `${this.rules.workers.verified}` === `${this.workers}`
    return until('the workers are verified', () => this.workers.length > 0 && isSame())
  }

  async compileNow(): Promise<GatewayRules> {
    const { service, index } = this.rules
    return withTexts(await service.compileNow(index, AbortSignal.timeout(40_000)))
  }
}

function withTexts(state: GatewayState): GatewayRules {
  return { ...state, ...statusFields(state.conditions) }
}

/** Nothing runs yet. */
export async function renderedGateway(t: Test): Promise<Gateway> {
  const shape = { ...DEFAULT_SHAPE, nodes: 1 }
  const place = placeOf(temporaryDirectory(t), { ...shape, basePort: await freeBasePort(shape) })
  const [node] = place.nodes as [NodePlace]
  mkdirSync(join(node.prefix, 'sites'), { recursive: true })
  writeAgentConfig(place, node, {})
  const gateway = new Gateway(t, node)
  gateway.writeSite()
  await renderGateway(place, node)
  return gateway
}
