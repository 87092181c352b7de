// tier: long

/** The first sites change no response of the operator's servers: a real nginx gets the same requests before and after. */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { dirname, join } from 'node:path'
import t, { type Test } from 'tap'
import { siteCertificate } from '../../../../scripts/lib/site-certificate.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { listen } from '../../../src/lib/os/sockets.ts'
import { HostNginx } from '../../../src/nginx/config/host-nginx.ts'
import { listenersOfHost } from '../../../src/nginx/host-listeners.ts'
import { HTTP2_TEXT, protocolsOf } from '../../../src/nginx/http2-file.ts'
import { workersOf } from '../../../src/nginx/nginx-processes.ts'
import { SITES_LINE_TEXT } from '../../../src/nginx/sites-line.ts'
import { Neighbours } from '../../../src/sites/compiler/operator/neighbours.ts'
import { gatewayText, printGateway } from '../../../src/sites/compiler/output/gateway-config.ts'
import { hostFacts } from '../../../src/sites/compiler/process/host-facts.ts'
import type { Ports } from '../../../src/sites/model/sites/ports.ts'
import type { Site } from '../../../src/sites/model/sites/site.ts'
import { SITE_RENDERER } from '../../../src/sites/site/render/gateway.ts'
import { NGINX } from '../../nginx-program.ts'
import { temporaryDirectory } from '../../whole-cluster/harness.ts'
import { ADDRESSES, HOSTS, NEIGHBOURS, type Neighbour } from './listeners/neighbours.ts'
import { type Exchange, exchange, REFUSED } from './listeners/raw-client.ts'

t.setTimeout(300_000)

const SITE: Site = { redirect: 'https://site.example/', keepHttp: true }
const SITES = new Map([
  ['shop.example', SITE],
  ['*.apps.example', SITE],
])
const TEMP_PATHS = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi']
const CAPACITY = { workers: 1, connections: 512, openFiles: 1_024, temporaryMb: 20_000 }
const PROTOCOLS = protocolsOf(NGINX)
const hasIpv6 =
  existsSync('/proc/net/if_inet6') && /lo$/m.test(readFileSync('/proc/net/if_inet6', 'utf8'))
const pem = async (name: string) => {
  const { certificate, key } = await siteCertificate([name])
  return certificate + key
}

/** Our snippets have no part in the choice of a server. */
const FILES = {
  'own.pem': await pem('own.example'),
  'site.pem': await pem('shop.example'),
  'http2.conf': HTTP2_TEXT,
  'snippets/raft-nginx/rules.conf': '',
  'snippets/raft-nginx/acme-challenge.conf': '',
  'snippets/raft-nginx/acme-site.conf': '',
  'snippets/raft-nginx/certificates.conf':
    'ssl_certificate site.pem; ssl_certificate_key site.pem;',
}

async function freePorts(): Promise<Ports> {
  const servers = [createServer(), createServer()]
  for (const server of servers) await listen(server, { host: '::', port: 0 })
  const [http = 0, https = 0] = servers.map(server => (server.address() as AddressInfo).port)
  await Promise.all(servers.map(server => once(server.close(), 'close')))
  return { http, https }
}

class BareNginx {
  readonly #folder: string
  readonly #args: readonly string[]
  readonly #ports: Ports
  readonly #neighbour: Neighbour
  #pid = 0

  constructor(folder: string, ports: Ports, neighbour: Neighbour) {
    this.#folder = folder
    this.#ports = ports
    this.#neighbour = neighbour
    this.#args = ['-p', folder, '-e', join(folder, 'error.log'), '-c', join(folder, 'nginx.conf')]
  }

  async start(t: Test): Promise<void> {
    const { before, after = '' } = this.#neighbour
    const temp = TEMP_PATHS.map(kind => `${kind}_temp_path ${kind};`).join(' ')
    const servers = `${before}${SITES_LINE_TEXT}${after}`
      .replaceAll('HTTPS', `${this.#ports.https}`)
      .replaceAll('HTTP', `${this.#ports.http}`)
    for (const [name, text] of Object.entries(FILES)) this.#save(name, text)
    this.#save(
      'nginx.conf',
      `pid pid; daemon off; events { } http { access_log off; ${temp}\n${servers} }`,
    )
    const nginx = spawn(NGINX, this.#args, { stdio: 'ignore' })
    const exit = once(nginx, 'exit')
    t.teardown(async () => {
      nginx.kill()
      await exit
    })
    this.#pid = nginx.pid ?? 0
    await this.#awaitWorkerOtherThan(undefined)
  }

  /** @returns the gateway's problems */
  async addSites(): Promise<string> {
    const folder = this.#folder
    const dump = execFileSync(NGINX, [...this.#args, '-T'], { encoding: 'utf8', stdio: 'pipe' })
    const address = this.#neighbour.siteAddress ?? null
    const settings = { ...this.#ports, address, roots: [], cacheMb: 1 }
    const facts = hostFacts(SITE_RENDERER.hostQuestions([SITE]), settings, folder)
    const listeners = await listenersOfHost(this.#pid)
    const render = SITE_RENDERER.forGateway({
      settings,
      neighbours: new Neighbours(new HostNginx(dump)),
      host: { ...facts, ...PROTOCOLS, listeners, agentPorts: [], capacity: CAPACITY },
      paths: { files: folder, cache: folder, http2: join(folder, 'http2.conf'), logs: folder },
    })
    const { config, problems } = render({
      sites: SITES,
      refused: new Map(),
      certificates: new Set(),
    })
    this.#save(
      'raft-compiled/sites.conf',
      config ? gatewayText(printGateway(config), new Map()) : '',
    )
    const [worker] = workersOf(this.#pid)
    process.kill(this.#pid, 'SIGHUP')
    await this.#awaitWorkerOtherThan(worker?.pid)
    return problems.map(({ problem }) => problem).join('\n')
  }

  async #awaitWorkerOtherThan(old: number | undefined): Promise<void> {
    const isReplaced = () => {
      const workers = workersOf(this.#pid)
      return workers.length === 1 && workers[0]?.pid !== old
    }
    await until('nginx has loaded its configuration', isReplaced).catch(() => {
      throw new Error(readFileSync(join(this.#folder, 'error.log'), 'utf8'))
    })
  }

  #save(name: string, text: string): void {
    mkdirSync(dirname(join(this.#folder, name)), { recursive: true })
    writeFileSync(join(this.#folder, name), text)
  }
}

/** By a description. */
function exchangesWith(
  ports: Ports,
  { before, hasProxyProtocol }: Neighbour,
): Map<string, Exchange> {
  const hosts = [...HOSTS, ...(before.includes('pr-') ? ['pr-7.apps.example'] : [])]
  const get = (headers: string) => `GET / HTTP/1.1\r\n${headers}Connection: close\r\n\r\n`
  const host = (name: string) => `Host: ${name}\r\n`
  const special = { underscore: 'X_Under: 1\r\n', long: `X-Long: ${'a'.repeat(12_000)}\r\n` }
  const all = new Map<string, Exchange>()
  for (const addresses of ADDRESSES) {
    const add = (label: string, request: string, tls?: Exchange['tls']) => {
      const port = tls ? ports.https : ports.http
      all.set(`${addresses} ${label} ${JSON.stringify(tls ?? 'plain')}`, {
        addresses,
        port,
        request,
        tls,
        hasProxyProtocol,
      })
    }
    for (const name of hosts) {
      add(name, get(host(name)))
      add(name, get(host(name)), { name })
    }
    add('without Host', 'GET / HTTP/1.0\r\n\r\n')
    add('without Host', 'GET / HTTP/1.0\r\n\r\n', {})
    add('other.example', get(host('other.example')), {})
    add('unknown.example', get(host('unknown.example')), { name: 'own.example' })
    add('only the handshake', '', { name: 'own.example', offersHttp2: true })
    for (const [label, header] of Object.entries(special)) {
      add(`${label} before Host`, get(header + host('other.example')))
      add(`${label} after Host`, get(host('other.example') + header))
      add(`${label} before Host`, get(header + host('own.example')), {})
    }
  }
  return all
}

async function responsesTo(exchanges: Map<string, Exchange>): Promise<Record<string, string>> {
  const pairs = [...exchanges].map(async ([label, each]) => [label, await exchange(each)])
  return Object.fromEntries(await Promise.all(pairs))
}

for (const [title, neighbour] of Object.entries(NEIGHBOURS)) {
  t.test(title, { skip: !hasIpv6 && 'this host has no IPv6' }, async t => {
    const { hasProxyProtocol, problem = /^$/, servedAt = ['127.0.0.1'] } = neighbour
    const ports = await freePorts()
    const nginx = new BareNginx(temporaryDirectory(t), ports, neighbour)
    await nginx.start(t)
    const exchanges = exchangesWith(ports, neighbour)
    const all = Object.entries(await responsesTo(exchanges))
    const before = Object.fromEntries(all.filter(([, response]) => response !== REFUSED))
    t.match(Object.values(before).join(), /200 OK.*own\.example/s)

    t.match(await nginx.addSites(), problem)
    const answered = new Map([...exchanges].filter(([label]) => label in before))
    t.strictSame(await responsesTo(answered), before)
    for (const address of servedAt) {
      const request = 'GET / HTTP/1.0\r\nHost: shop.example\r\n\r\n'
      const response = await exchange({
        addresses: [address],
        port: ports.http,
        request,
        hasProxyProtocol,
      })
      t.match(response, 'Location: https://site.example/', `the site is served at ${address}`)
    }
  })
}
