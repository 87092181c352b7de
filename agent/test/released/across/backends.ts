/**
 * The backends of the test across releases. php-fpm and uWSGI pass each request on to the HTTP backend, with their variables
 * as headers, and stream its response back. So one backend records what all three have received.
 */
import type { Test } from 'tap'
import { startPhp, startUwsgi } from '../../sites/site/cgi-backends.ts'
import type { Served } from '../../sites/site/served.ts'
import { Backend } from '../../sites/site/transparency/backend.ts'

export interface Backends {
  readonly http: Backend
  /** addresses */
  readonly php: { readonly tcp: string; readonly socket: string }
  readonly uwsgi: string
  /** the content of each PHP file */
  readonly script: string
}

const phpRelay = (port: number): string => `<?php
$body = file_get_contents('php://input');
$head = "{$_SERVER['REQUEST_METHOD']} /php HTTP/1.0\\r\\nContent-Length: " . strlen($body) . "\\r\\n";
foreach ($_SERVER as $name => $value) {
  if (!is_string($value)) continue;
  $isHeader = preg_match('/^HTTP_(?!CONTENT_LENGTH|TRANSFER_ENCODING|CONNECTION)/', $name);
  $head .= $isHeader ? strtr(substr($name, 5), '_', '-') . ": $value\\r\\n" : "cgi.$name: " . addcslashes($value, "\\0..\\37\\177") . "\\r\\n";
}
$backend = stream_socket_client('tcp://127.0.0.1:${port}');
fwrite($backend, "$head\\r\\n$body");
$status = (int) substr(fgets($backend), 9, 3);
while (($line = rtrim(fgets($backend))) !== '') if (stripos($line, 'Connection:') !== 0) header($line, false);
http_response_code($status);
// A read of more than PHP has buffered would wait for further bytes.
while (!feof($backend)) { echo fread($backend, stream_get_meta_data($backend)['unread_bytes'] ?: 8192); flush(); }
`

const wsgiRelay = (port: number): string => `import re, socket
def application(env, respond):
    body = env['wsgi.input'].read()
    head = '%s /uwsgi HTTP/1.0\\r\\nContent-Length: %d\\r\\n' % (env['REQUEST_METHOD'], len(body))
    for name, value in env.items():
        if not isinstance(value, str):
            continue
        if re.match('HTTP_(?!CONTENT_LENGTH|TRANSFER_ENCODING|CONNECTION)', name):
            head += '%s: %s\\r\\n' % (name[5:].replace('_', '-'), value)
        else:
            head += 'cgi.%s: %s\\r\\n' % (name, ascii(value))
    with socket.create_connection(('127.0.0.1', ${port})) as backend, backend.makefile('rb') as response:
        backend.sendall(head.encode('latin1') + b'\\r\\n' + body)
        status, *lines = iter(lambda: response.readline().decode('latin1').rstrip('\\r\\n'), '')
        respond(status[9:], [tuple(line.split(': ', 1)) for line in lines if not line.startswith('Connection:')])
        yield from iter(response.read1, b'')
`

export async function startBackends(t: Test, gateway: Served): Promise<Backends> {
  const http = await Backend.start(t)
  const application = gateway.save('relay.py', wsgiRelay(http.port))
  const [php, uwsgi] = await Promise.all([
    startPhp(t, gateway),
    startUwsgi(t, application, ['--buffer-size', '65535']),
  ])
  const relay = gateway.save('relay.php', phpRelay(http.port))
  return { http, php, uwsgi, script: `<?php require '${relay}';` }
}
