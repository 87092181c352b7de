/**
 * The CGI variables of a health check, which equal those that nginx sends for a visitor
 * (features/sites/render/cgi-params.ts). Pure.
 */
import { fileBaseOf, type ResolvedLocation } from '../../model/sites/locations.ts'
import { checkedScript, decodedPath, headerParam, runsPhp } from '../../model/sites/php.ts'
import type { SiteRequest } from './schema.ts'

type Cgi = NonNullable<SiteRequest['cgi']>

/**
 * Returns the CGI settings that do not depend on a redirect, or null if no script handles this
 * path.
 * @param location a location that uses FastCGI or uwsgi
 */
export function cgiOf(location: ResolvedLocation, path: string): Cgi | null {
  const { strip, base, directory = '', phpRoot = directory, params = {} } = location
  if (!runsPhp(location)) return { protocol: 'uwsgi', base: strip ? base : '', params }
  const script = checkedScript(path, location)
  const root = phpRoot.replace(/\/+$/, '')
  if (script === null) return null
  return { protocol: 'fastcgi', base: fileBaseOf(location), php: { root, script }, params }
}

/** @param target the path below the base, with its query */
export function checkParams(
  { base, php, params }: Cgi,
  headers: SiteRequest['headers'],
  target: string,
): Record<string, string> {
  const ofHeaders: Record<string, string | undefined> = Object.fromEntries(
    Object.entries(headers).map(([name, value]) => [headerParam(name), value]),
  )
  const {
    HTTP_HOST: host = '',
    HTTP_X_FORWARDED_PROTO: scheme = 'http',
    HTTP_X_REAL_IP: address,
  } = ofHeaders
  const [name, port = scheme === 'https' ? '443' : '80'] = host.split(':')
  const path = decodedPath(target)
  const optional = {
    ...ofHeaders,
    HTTP_PROXY: '',
    REQUEST_METHOD: 'GET',
    REQUEST_URI: encodeURI(base) + target,
    REQUEST_SCHEME: scheme,
    HTTPS: scheme === 'https' ? 'on' : '',
    SERVER_PROTOCOL: 'HTTP/1.1',
    SERVER_NAME: name,
    SERVER_PORT: port,
    REMOTE_ADDR: address,
    ...(php ? scriptParams(php, base, path) : { SCRIPT_NAME: base, PATH_INFO: path }),
    ...params,
  }
  return {
    QUERY_STRING: target.replace(/^[^?]*\??/, ''),
    CONTENT_TYPE: '',
    CONTENT_LENGTH: '',
    ...Object.fromEntries(Object.entries(optional).filter(([, value]) => value)),
  }
}

function scriptParams(
  { root, script }: NonNullable<Cgi['php']>,
  base: string,
  path: string,
): Record<string, string> {
  const pathInfo = path.startsWith(`${script}/`) ? path.slice(script.length) : ''
  return {
    GATEWAY_INTERFACE: 'CGI/1.1',
    SERVER_SOFTWARE: 'nginx',
    REDIRECT_STATUS: '200',
    DOCUMENT_ROOT: root,
    DOCUMENT_URI: base + script + pathInfo,
    SCRIPT_FILENAME: root + script,
    SCRIPT_NAME: base + script,
    PATH_INFO: pathInfo,
  }
}
