/** A site with every kind of rule beside a plain site, the server behind both, and their visitors. */

import { writeFileSync } from 'node:fs'
import { Agent, createServer, type ServerResponse } from 'node:http'
import { Agent as TlsAgent } from 'node:https'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import { siteCertificate } from '../../../scripts/lib/site-certificate.ts'
import { until } from '../../../scripts/lib/until.ts'
import type { SystemdHost } from '../../../scripts/net/systemd-host.ts'
import { ip } from '../../../scripts/net/tools.ts'
import { codeOf } from '../../src/lib/os/files.ts'
import { sendRequest } from '../../src/lib/os/http-request.ts'
import { listen } from '../../src/lib/os/sockets.ts'
import { temporaryDirectory } from '../whole-cluster/harness.ts'
import { addressOf } from './machines.ts'

const SERVER = { host: '10.0.0.250', port: 8080 }
const BANNED = '10.0.0.251'
const PAUSE_MS = 20
/** What a visitor sees of an nginx that does not run, or stops. */
const NO_NGINX = 'no connection'

/** Written for 1.1.0. */
const SITES = `server {
    listen 80;
    server_name plain.example;
    location / { proxy_pass http://${SERVER.host}:${SERVER.port}; }
}
server {
    listen 80;
    listen 443 ssl;
    server_name shop.example closed.example;
    include snippets/raft-nginx/certificates.conf;
    include snippets/raft-nginx/rules.conf;
    location / {
        set $raft_pool shop;
        include snippets/raft-nginx/pool.conf;
        proxy_buffering off;
        proxy_request_buffering off;
    }
}`

const RULES = `raft-nginx cert import shop.pem shop.key
  raft-nginx pool set shop ${SERVER.host}:${SERVER.port}
  raft-nginx deny add ${BANNED}
  raft-nginx redirect set /sale /offers
  raft-nginx header set 'shop.example/*' 'X-Shop: yes'
  raft-nginx maintenance on closed.example
  raft-nginx limit set all --match host:shop.example --rate 5000/s --by ip --burst 5000`

interface Visit {
  /** the status, and the header X-Shop if the rules add it */
  readonly expected: string
  readonly name?: string
  readonly path?: string
  readonly from?: string
  readonly tls?: boolean
  readonly body?: string
  readonly headers?: Readonly<Record<string, string>>
}

const VISITS: Readonly<Record<string, Visit>> = {
  plain: { expected: '200', name: 'plain.example' },
  pool: { expected: '200 yes' },
  upload: { expected: '200 yes', body: 'x'.repeat(1000) },
  certificate: { expected: '200 yes', tls: true },
  ban: { expected: '403', from: BANNED },
  redirect: { expected: '301', path: '/sale' },
  maintenance: { expected: '503', name: 'closed.example' },
}

const SITE = `echo of-the-visitor | raft-nginx site set blog.example --to ${SERVER.host}:${SERVER.port} --wait 120 \\
  --path /files --directory /var/www/html --path /admin --user ann`
const BLOG = { name: 'blog.example', tls: true }
const LOGIN = { Authorization: `Basic ${btoa('ann:of-the-visitor')}` }

const SITE_VISITS: Readonly<Record<string, Visit>> = {
  site: { ...BLOG, expected: '200' },
  "the site's directory": { ...BLOG, expected: '200', path: '/files/index.nginx-debian.html' },
  "the site's password": { ...BLOG, expected: '200', path: '/admin', headers: LOGIN },
}

export interface Watched {
  readonly rounds: number
  /** responses other than the expected one */
  readonly wrong: readonly string[]
  /** by visit: requests that found no nginx */
  readonly lost: Readonly<Record<string, number>>
}

export class Visitors {
  readonly #roots: string[]
  readonly #downloads: ServerResponse[]
  #visits = VISITS

  private constructor(ca: string, downloads: ServerResponse[]) {
    this.#roots = [ca]
    this.#downloads = downloads
  }

  /** Starts the server of the pool, and stores the rules through `host`. */
  static async prepare(t: Test, host: SystemdHost): Promise<Visitors> {
    await ip(`addr add ${BANNED}/24 dev br0`)
    const downloads: ServerResponse[] = []
    const server = createServer((request, response) => {
      if (request.url !== '/download') request.resume().on('end', () => response.end('page'))
      else response.write('first half, ', () => downloads.push(response))
    })
    server.keepAliveTimeout = 0
    await listen(server, SERVER)
    t.teardown(() => void server.close().closeAllConnections())
    const { certificate, key, ca } = await siteCertificate(['shop.example'])
    const directory = temporaryDirectory(t)
    for (const [name, text] of Object.entries({ 'shop.pem': certificate, 'shop.key': key })) {
      writeFileSync(join(directory, name), text)
      host.upload(join(directory, name))
    }
    await host.run(RULES)
    return new Visitors(ca, downloads)
  }

  static addSites(host: SystemdHost): Promise<string> {
    return host.run(`echo '${SITES}' >/etc/nginx/conf.d/sites.conf; systemctl reload nginx`)
  }

  /** Stores a site, which is visited too from now on. @returns what the command has printed */
  async setSite(host: SystemdHost): Promise<string> {
    const printed = await host.run(SITE)
    this.#roots.push(await host.run('raft-nginx cert root'))
    this.#visits = { ...VISITS, ...SITE_VISITS }
    return printed
  }

  /** Makes each visit once. @returns those that went wrong */
  async faults(host: SystemdHost): Promise<string[]> {
    return (await this.#round(host)).map(fault => fault.join(': '))
  }

  /** Repeats all visits while `work` runs. */
  async during(host: SystemdHost, work: () => Promise<unknown>): Promise<Watched> {
    const lost = Object.fromEntries(Object.keys(this.#visits).map(name => [name, 0]))
    const wrong: string[] = []
    let rounds = 0
    let isOver = false
    const visiting = (async () => {
      for (; !isOver; rounds++) {
        for (const [name, seen] of await this.#round(host)) {
          if (seen === NO_NGINX) lost[name] = (lost[name] ?? 0) + 1
          else wrong.push(`${name}: ${seen}`)
        }
        await sleep(PAUSE_MS)
      }
    })()
    try {
      await work()
    } finally {
      isOver = true
      await visiting
    }
    return { rounds, wrong, lost }
  }

  /** Begins a download through the pool. @returns a function that lets the server finish it, and gives all that arrived */
  async download(host: SystemdHost): Promise<() => Promise<string>> {
    const request = { host: addressOf(host), path: '/download', headers: { Host: 'shop.example' } }
    const whole = sendRequest({ ...request, timeoutMs: null, bytesMax: 100 }).then(
      ({ body }) => `${body}`,
      String,
    )
    const response = await until('the download has begun', () => this.#downloads.pop())
    return () => {
      response.end('second half')
      return whole
    }
  }

  async #round(host: SystemdHost): Promise<(readonly [string, string])[]> {
    const all = Object.entries(this.#visits).map(async ([name, visit]) => {
      const seen = await this.#visit(host, visit)
      const isRight = seen === visit.expected || seen.startsWith(`${visit.expected} `)
      return isRight ? [] : [[name, seen] as const]
    })
    return (await Promise.all(all)).flat()
  }

  async #visit(host: SystemdHost, visit: Visit): Promise<string> {
    const { name = 'shop.example', path = '/', from = SERVER.host, tls = false, body } = visit
    const options = { localAddress: from, servername: name }
    try {
      const { status, headers } = await sendRequest({
        host: addressOf(host),
        port: tls ? 443 : 80,
        path,
        tls,
        ca: this.#roots,
        headers: { Host: name, ...visit.headers },
        ...(body !== undefined && { method: 'POST', body }),
        agent: tls ? new TlsAgent(options) : new Agent(options),
        timeoutMs: 20_000,
        bytesMax: 10_000,
      })
      return [status, headers['x-shop'] ?? []].flat().join(' ')
    } catch (error) {
      return /^(?:ECONNREFUSED|ECONNRESET|EPIPE)$/.test(codeOf(error) ?? '') ? NO_NGINX : `${error}`
    }
  }
}
