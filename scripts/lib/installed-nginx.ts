/**
 * Gives the test cluster, the demo and the benchmarks the nginx.conf that installed hosts have, which is Debian's. The one that
 * `nginx render --prefix` writes is tuned, and would hide faults. Two differences remain: there is no access log, and a
 * connection serves 100,000 requests, because load generators keep theirs.
 */

import { existsSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseDirectives } from '../../agent/src/nginx/config/syntax.ts'
import { nginxProgram } from './matrix.ts'

const TUNING = /^(?: *#.*\n)? *(?:pcre_jit|multi_accept) .*\n/gm
const SHORT_TIMEOUTS = /^ *(?:client_header|client_body|send)_timeout .*\n/gm

/** The lines in Debian 13's `http` block that differ from nginx's defaults, and that `nginx render` does not write. */
export function debianHttpLines(): string[] {
  const types = [nginxProgram().replace(/\/usr\/.*/, ''), '']
    .map(root => `${root}/etc/nginx/mime.types`)
    .find(existsSync)
  return [
    'sendfile on;',
    'tcp_nopush on;',
    'types_hash_max_size 2048;',
    ...(types === undefined ? [] : [`include ${types};`]),
    'ssl_protocols TLSv1.2 TLSv1.3;',
    'gzip on;',
  ]
}

/**
 * @param rendered the nginx.conf of `nginx render --prefix`
 * @param own further lines in the `http` block. They replace Debian's lines of the same name, which nginx refuses twice
 */
export function asOnInstalledHost(rendered: string, own = ''): string {
  const taken = new Set(parseDirectives(own).map(subjectOf))
  const lines = debianHttpLines().filter(
    line => !parseDirectives(line).some(each => taken.has(subjectOf(each))),
  )
  // Only the store's own server keeps the short timeouts. Sites get nginx's defaults.
  const timeouts = (rendered.match(SHORT_TIMEOUTS) ?? []).map(line => `    ${line}`)
  return rendered
    .replace(TUNING, '')
    .replace(SHORT_TIMEOUTS, '')
    .replace(/^http \{\n/m, start => start + lines.map(line => `    ${line}\n`).join(''))
    .replace(/^ *server \{\n/m, start => start + timeouts.join(''))
}

function subjectOf({ name, args }: { name: string; args: readonly string[] }): string {
  return name === 'include' && args[0]?.endsWith('mime.types') ? 'types' : name
}

/** Rewrites the nginx.conf that was just rendered into `prefix`. */
export function useInstalledConfiguration(prefix: string): void {
  const main = join(prefix, 'nginx.conf')
  const sites = join(prefix, 'sites')
  const own = (existsSync(sites) ? readdirSync(sites) : [])
    .filter(name => name.endsWith('.conf'))
    .map(name => readFileSync(join(sites, name), 'utf8'))
  writeFileSync(`${main}.new`, asOnInstalledHost(readFileSync(main, 'utf8'), own.join('\n')))
  renameSync(`${main}.new`, main)
}
