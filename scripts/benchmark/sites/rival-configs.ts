/** The sites of the cases for HAProxy, Caddy and Traefik. Each keeps connections to the backends open, and writes an access log. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { CANARY_PERCENT, type CaseName, hostOf, PROTOCOLS } from './cases.ts'
import type { Content, WebServer } from './plain.ts'
import { AMPLE_RATE, BURST_MAX } from './rule-sets.ts'

export interface Job extends Content, Pick<WebServer, 'ports'> {
  readonly folder: string
}

export interface Configured {
  readonly args: readonly string[]
  /** those that this proxy can serve without a plugin */
  readonly cases: readonly string[]
}

type Sites<Site> = Readonly<Partial<Record<CaseName, Site>>>

function written(folder: string, name: string, text: string): string {
  writeFileSync(join(folder, name), `${text}\n`)
  return join(folder, name)
}

export function configureHaproxy({ folder, ports, servers, canaries, pemFile }: Job): Configured {
  const serverLines = (addresses: readonly string[]): string =>
    addresses.map((address, at) => `server s${at} ${address} cookie s${at}`).join('\n')
  const sites: Sites<string> = {
    pool: '',
    cache: `http-request cache-use pages
      http-response cache-store pages`,
    limit: `stick-table type ip size 100k expire 1m store http_req_rate(1s)
      http-request track-sc0 src
      http-request deny deny_status 429 if { sc_http_req_rate(0) gt ${BURST_MAX} }`,
    hash: `balance source
      hash-type consistent`,
    sticky: 'cookie route insert indirect',
    canary: '',
  }
  const backends = Object.entries(sites).map(
    ([name, lines]) => `backend ${name}\n${lines}\n${serverLines(servers)}`,
  )
  const text = `global
      nbthread 1
      maxconn 2000
      log stdout format raw local0
    defaults
      mode http
      log global
      option httplog
      option forwardfor
      balance roundrobin
      http-reuse always
      timeout connect 2s
      timeout client 75s
      timeout server 60s
    cache pages
      total-max-size 16
      max-age 600
    frontend sites
      bind 127.0.0.1:${ports.http1}
      bind 127.0.0.1:${ports.http2} ssl crt ${pemFile} alpn h2,http/1.1
      http-request set-header X-Real-IP %[src]
      http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]
      http-request set-header X-Forwarded-Host %[req.hdr(host)]
      use_backend next if { req.hdr(host) -m beg canary. } { rand(100) lt ${CANARY_PERCENT} }
      use_backend %[req.hdr(host),field(1,.)]
    backend next
      ${serverLines(canaries)}
    ${backends.join('\n')}`
  return { args: ['-db', '-f', written(folder, 'haproxy.cfg', text)], cases: Object.keys(sites) }
}

/** Caddy and Traefik set the X-Forwarded headers by themselves. */
export function configureCaddy(job: Job): Configured {
  const { folder, ports, pemFile } = job
  const proxy = (policy: string): string => `reverse_proxy ${job.servers.join(' ')} {
      lb_policy ${policy}
      header_up X-Real-IP {remote_host}
      transport http {
        keepalive_idle_conns_per_host 128
      }
    }`
  const sites: Sites<string> = {
    pool: proxy('round_robin'),
    files: `root * ${job.files}\nfile_server`,
    hash: proxy('ip_hash'),
    sticky: proxy('cookie'),
    php: `root * ${job.scripts}\nphp_fastcgi unix/${job.phpSocket}\nfile_server`,
  }
  const blocks = PROTOCOLS.flatMap(protocol =>
    Object.entries(sites).map(
      ([name, lines]) =>
        `${protocol === 'http1' ? 'http' : 'https'}://${hostOf(name, protocol)}:${ports[protocol]} {
          bind 127.0.0.1
          ${protocol === 'http1' ? '' : `tls ${pemFile} ${pemFile}`}
          log
          ${lines}
        }`,
    ),
  )
  const text = ['{', 'admin off', 'auto_https off', '}', ...blocks].join('\n')
  const args = ['run', '--adapter', 'caddyfile', '--config', written(folder, 'Caddyfile', text)]
  return { args, cases: Object.keys(sites) }
}

export function configureTraefik({ folder, ports, servers, canaries, pemFile }: Job): Configured {
  const balancer = (addresses: readonly string[], more: object = {}): object => ({
    loadBalancer: { servers: addresses.map(address => ({ url: `http://${address}` })), ...more },
  })
  const split = [
    { name: 'pool', weight: 100 - CANARY_PERCENT },
    { name: 'next', weight: CANARY_PERCENT },
  ]
  const sites: Sites<object> = {
    pool: balancer(servers),
    limit: balancer(servers),
    hash: balancer(servers, { strategy: 'hrw' }),
    sticky: balancer(servers, { sticky: { cookie: { name: 'route' } } }),
    canary: { weighted: { services: split } },
  }
  const routers = PROTOCOLS.flatMap(protocol =>
    Object.keys(sites).map(name => [
      `${name}-${protocol}`,
      {
        rule: `Host(\`${hostOf(name, protocol)}\`)`,
        entryPoints: [protocol],
        service: name,
        ...(name === 'limit' && { middlewares: ['limit'] }),
        ...(protocol === 'http2' && { tls: {} }),
      },
    ]),
  )
  const routes = {
    http: {
      routers: Object.fromEntries(routers),
      services: { ...sites, next: balancer(canaries) },
      middlewares: { limit: { rateLimit: { average: AMPLE_RATE, burst: BURST_MAX } } },
    },
    tls: { certificates: [{ certFile: pemFile, keyFile: pemFile }] },
  }
  const args = [
    ...PROTOCOLS.map(each => `--entrypoints.${each}.address=127.0.0.1:${ports[each]}`),
    `--providers.file.filename=${written(folder, 'routes.yaml', JSON.stringify(routes))}`,
    `--accesslog.filepath=${join(folder, 'access.log')}`,
    '--accesslog.bufferingsize=100',
    '--global.checknewversion=false',
    '--global.sendanonymoususage=false',
  ]
  return { args, cases: Object.keys(sites) }
}
