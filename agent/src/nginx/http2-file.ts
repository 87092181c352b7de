/**
 * Before 1.25.1, nginx does not start with the directive `http2`. So sites include it from one file outside the generations,
 * which the compiler, the renderer or nginx's unit removes when the host has gone back to such a version.
 */
import { realpathSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { runNginx } from './nginx-binary.ts'

export const HTTP2_TEXT = `# HTTP/2 for the sites of raft-nginx. Delete this file if your nginx is older than 1.25.1.
http2 on;
`

/** Succeeds in a shell if nginx lacks the directive. */
export const LACKS_HTTP2_COMMAND = "nginx -v 2>&1 | grep -Eq '/1[.]((1?[0-9]|2[0-4])[.]|25[.]0)'"

/** @param directory the compiler's */
export function http2FileIn(directory: string): string {
  return join(directory, 'http2.conf')
}

/** `server`: nginx can turn HTTP/2 on for one server, by the directive. `socket`: only for all servers of a socket. */
export type Http2Way = 'server' | 'socket' | 'none'

export interface Protocols {
  readonly http2: Http2Way
  readonly hasHttp3: boolean
}

export function protocolsOf(binary: string): Protocols {
  const { text } = runNginx(binary, ['-V'])
  return { http2: http2In(text), hasHttp3: text.includes('http_v3_module') }
}

/** @param text of `nginx -V` */
function http2In(text: string): Http2Way {
  if (!text.includes('http_v2_module')) return 'none'
  const version = /version: \w+\/([\d.]+)/.exec(text)?.[1] ?? '0'
  return version.localeCompare('1.25.1', 'en', { numeric: true }) >= 0 ? 'server' : 'socket'
}

/** Before a test of nginx's configuration. @param link to a generation; it may be missing */
export function fitHttp2File(binary: string, link: string): void {
  const generation = parsedOrNull(() => realpathSync(link))
  if (generation !== null && protocolsOf(binary).http2 !== 'server')
    rmSync(http2FileIn(join(generation, '../..')), { force: true })
}
