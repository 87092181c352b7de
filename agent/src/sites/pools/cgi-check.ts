/**
 * Builds the CGI variables for the health check of a FastCGI (PHP) or uwsgi backend. They equal the
 * variables that nginx sends for a visitor (sites/site/render/cgi-params.ts), so the check runs
 * the same script. site-requests.ts calls `cgiSettingsFor` once for a site, and probe.ts calls
 * `buildCgiParams` for each request.
 */
import { fileBaseOf, type ResolvedLocation } from '../model/sites/locations.ts'
import { checkedScript, decodedPath, headerParam, runsPhp } from '../model/sites/php.ts'
import type { SiteRequest } from './schema.ts'

/**
 * The CGI settings of a site. `php` has the document root and the script to run, and `params` has
 * the variables that the site sets in addition.
 */
type CgiSettings = NonNullable<SiteRequest['cgi']>

/**
 * Returns the CGI settings for the health check of `path`. In the result, `base` is the URL prefix
 * under which the site serves the application. Returns null if no script handles `path`.
 * @param location a location that uses FastCGI or uwsgi
 */
export function cgiSettingsFor(location: ResolvedLocation, path: string): CgiSettings | null {
  // With `strip`, the site removes the prefix `base` from a path before the application sees it.
  // `phpRoot` is the document root as PHP sees it.
  const { strip, base, directory = '', phpRoot = directory, params = {} } = location
  if (!runsPhp(location)) return { protocol: 'uwsgi', base: strip ? base : '', params }
  // This is the script that `path` names, or else the front controller, such as `/index.php`.
  const script = checkedScript(path, location)
  const root = phpRoot.replace(/\/+$/, '')
  if (script === null) return null
  // `fileBaseOf` returns the URL prefix that is not part of the files' paths.
  const fileBase = fileBaseOf(location)
  // nginx sends `phpRoot` as it is. A fixed script tells `rootToResolve` to do the same.
  const fixed = location.phpRoot !== undefined && { SCRIPT_FILENAME: root + script }
  return {
    protocol: 'fastcgi',
    base: fileBase,
    php: { root, script },
    params: { ...fixed, ...params },
  }
}

/**
 * Returns the document root whose links nginx resolves for each request, or null if there is none.
 * A check must resolve them too. After a deployment has switched a link such as `current`, PHP's
 * caches would otherwise keep running the previous release for the check.
 */
export function rootToResolve(cgi: CgiSettings | undefined): string | null {
  return cgi?.php && !('SCRIPT_FILENAME' in cgi.params) ? cgi.php.root : null
}

/**
 * Returns all CGI variables of one request.
 * @param target the path below `base`, with its query, such as `/health?full=1`
 */
export function buildCgiParams(
  { base, php, params }: CgiSettings,
  headers: SiteRequest['headers'],
  target: string,
): Record<string, string> {
  const headerParams: Record<string, string | undefined> = Object.fromEntries(
    Object.entries(headers).map(([name, value]) => [headerParam(name), value]),
  )
  const {
    HTTP_HOST: host = '',
    HTTP_X_FORWARDED_PROTO: scheme = 'http',
    HTTP_X_REAL_IP: address,
  } = headerParams
  const [name, port = scheme === 'https' ? '443' : '80'] = host.split(':')

  const path = decodedPath(target)

  const omittedIfEmpty = {
    ...headerParams,
    // A `Proxy` header must not reach the application as this variable (httpoxy).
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
    ...Object.fromEntries(Object.entries(omittedIfEmpty).filter(([, value]) => value)),
  }
}

/** Returns the variables that tell PHP which script to run. */
function scriptParams(
  { root, script }: NonNullable<CgiSettings['php']>,
  base: string,
  path: string,
): Record<string, string> {
  const pathInfo = path.startsWith(`${script}/`) ? path.slice(script.length) : ''
  return {
    GATEWAY_INTERFACE: 'CGI/1.1',
    SERVER_SOFTWARE: 'nginx',
    SERVER_ADDR: '127.0.0.1',
    REDIRECT_STATUS: '200',
    DOCUMENT_ROOT: root,
    DOCUMENT_URI: base + script + pathInfo,
    SCRIPT_FILENAME: root + script,
    SCRIPT_NAME: base + script,
    PATH_INFO: pathInfo,
  }
}
