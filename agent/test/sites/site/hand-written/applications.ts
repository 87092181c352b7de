/**
 * One application in PHP, in Python and in JavaScript, behind sites and behind an nginx that is configured by hand. With the query
 * `download` it sends a large file. Otherwise it responds with the decoded path that it has got, and the length of the body.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createReadStream, existsSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { dirname } from 'node:path'
import { pipeline } from 'node:stream'
import type { Test } from 'tap'
import { until } from '../../../../../scripts/lib/until.ts'
import { listen } from '../../../../src/lib/os/sockets.ts'
import { NGINX } from '../../../nginx-program.ts'
import { freeAddress, startPhp, startUwsgi } from '../cgi-backends.ts'
import { Served } from '../served.ts'

/** More than the sockets between an application and a visitor can hold. */
export const DOWNLOAD_BYTES = 24_000_000

const php = (file: string) => `<?php
if (isset($_GET['download'])) { header('Content-Type: application/zip'); readfile('${file}'); }
else echo $_SERVER['PATH_INFO'] ?? '', ' ', strlen(file_get_contents('php://input'));`

const python = (file: string) => `def application(env, respond):
    body = env['wsgi.input'].read()
    respond('200 OK', [('Content-Type', 'application/zip')])
    if env['QUERY_STRING'] == 'download':
        return [open('${file}', 'rb').read()]
    return [env['PATH_INFO'].encode('latin-1') + b' %d' % len(body)]
`

async function startHttp(t: Test, file: string): Promise<string> {
  const server = createServer((request, response) => {
    const [path = '', query] = (request.url ?? '').split('?')
    let bytes = 0
    request.on('data', chunk => (bytes += chunk.length))
    request.on('end', () => {
      if (query === 'download') pipeline(createReadStream(file), response, () => {})
      else response.end(`${decodeURIComponent(path)} ${bytes}`)
    })
  })
  await listen(server, { host: '127.0.0.1', port: 0 })
  t.teardown(() => server.close().closeAllConnections())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

/** Serves php.test, uwsgi.test, http.test and files.test, each also below /below. @returns the other nginx */
export async function startApplications(t: Test, gateway: Served): Promise<Served> {
  const download = gateway.save('www/both/download.zip', 'x'.repeat(DOWNLOAD_BYTES))
  const directory = dirname(gateway.save('www/both/index.php', php(download)))
  const backends = {
    php: (await startPhp(t, gateway)).tcp,
    uwsgi: await startUwsgi(t, gateway.save('both.py', python(download))),
    http: await startHttp(t, download),
  }
  const site = (target: object, strip?: true) => ({
    ...target,
    tls: 'off',
    paths: [{ path: '/below', ...target, strip }],
  })
  const pools = Object.entries(backends).map(([name, address]) => [
    `pool/both-${name}`,
    { servers: [{ address }] },
  ])
  await gateway.write({
    ...Object.fromEntries(pools),
    'site/php.test': site({ directory, pool: 'both-php', protocol: 'fastcgi' }),
    'site/uwsgi.test': site({ pool: 'both-uwsgi', protocol: 'uwsgi' }, true),
    'site/http.test': site({ pool: 'both-http' }, true),
    'site/files.test': site({ directory }),
  })
  return startHandWritten(t, gateway, directory, backends)
}

async function startHandWritten(
  t: Test,
  gateway: Served,
  directory: string,
  backends: Readonly<Record<string, string>>,
): Promise<Served> {
  const address = await freeAddress()
  const params = (module: string) =>
    ['REQUEST_METHOD', 'REQUEST_URI', 'QUERY_STRING', 'CONTENT_LENGTH', 'SERVER_PROTOCOL']
      .map(name => `${module}_param ${name} $${name.toLowerCase()};`)
      .join('\n')
  const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi']
  const text = `${process.getuid?.() === 0 ? 'user root;' : ''}
    pid pid;
    events {}
    http {
      ${temporary.map(kind => `${kind}_temp_path ${kind};`).join('\n')}
      access_log off;
      absolute_redirect off;
      client_max_body_size 100m;
      root ${directory};
      index index.php index.html;
      server {
        listen ${address};
        server_name php.test;
        location / { try_files $uri $uri/ /index.php?$args; }
        location /below/ { alias ${directory}/; }
        location ~ ^(?:/below)?/index\\.php(?<rest>/.*)?$ {
          ${params('fastcgi')}
          fastcgi_param SCRIPT_FILENAME $document_root/index.php;
          fastcgi_param PATH_INFO $rest;
          fastcgi_pass ${backends.php};
        }
      }
      server {
        listen ${address};
        server_name uwsgi.test;
        ${params('uwsgi')}
        uwsgi_param PATH_INFO $uri;
        location / { uwsgi_pass ${backends.uwsgi}; }
        location /below/ { rewrite ^/below(/.*) $1 break; uwsgi_pass ${backends.uwsgi}; }
      }
      server {
        listen ${address};
        server_name http.test;
        location / { proxy_pass http://${backends.http}; }
        location /below/ { proxy_pass http://${backends.http}/; }
      }
      server {
        listen ${address};
        server_name files.test;
        location /below/ { alias ${directory}/; }
      }
    }`
  const prefix = dirname(gateway.save('by-hand/nginx.conf', text))
  const args = ['-p', prefix, '-c', 'nginx.conf', '-e', 'error.log', '-g', 'daemon off;']
  const nginx = spawn(NGINX, args, { stdio: 'ignore' })
  const ended = once(nginx, 'exit')
  t.teardown(async () => {
    nginx.kill()
    await ended
  })
  await until('the hand-written nginx listens', () => existsSync(`${prefix}/pid`))
  const sitePorts = { http: Number(address.split(':')[1]), https: 0 }
  return new Served({ ...gateway.node, host: '127.0.0.1', sitePorts })
}
