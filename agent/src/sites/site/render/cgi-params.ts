/**
 * Renders the `fastcgi_param` or `uwsgi_param` lines of a location: the CGI variables that PHP or a
 * uwsgi application gets with each request. A site writes all parameters itself, so it inherits
 * none from the operator's configuration.
 *
 * A visitor cannot forge a parameter. nginx passes on a visitor's headers only with the prefix
 * `HTTP_`. If the site sets a parameter of the same name, nginx drops the visitor's header, whether
 * the header is spelled with `-` or `_`.
 */

import {
  comment,
  directive,
  entry,
  type Statements,
  sharedFile,
  when,
} from '../../compiler/output/directives.ts'
import { template, text, type Value, variable, verbatim } from '../../compiler/output/values.ts'
import { fileBaseOf, type ResolvedLocation } from '../../model/sites/locations.ts'
import { knowsUser } from '../../model/sites/parts.ts'
import { headerParam, runsPhp } from '../../model/sites/php.ts'
import { responseBuffers } from './buffering.ts'
import { requestTarget } from './changed-path.ts'
import { override, type SiteScope } from './context.ts'
import { nginxModuleOf } from './protocols.ts'
import { namedMap } from './variables.ts'

type Param = readonly [name: string, value: Value]

/**
 * The names of the nginx variables in which php.ts stores the script to run, the path after the
 * script's name, and the document root with its links resolved.
 */
export const SCRIPT_VARIABLE = 'rn_script'
export const PATH_INFO_VARIABLE = 'rn_path_info'
export const REAL_ROOT_VARIABLE = 'rn_real_root'

const NONE = text('')
/** These parameters are omitted when empty, because applications treat an empty one as set. */
const OPTIONAL = /^(?:HTTPS$|HTTP_|PATH_INFO$|REMOTE_(?:PORT|USER)$)/

const HTTPS = namedMap('rn_cgi_https', variable('raft_scheme'), [entry('https', 'on')])
/**
 * The port that the visitor has used. `$server_port` would be wrong behind a proxy or in a
 * container, where nginx listens on another port.
 */
const PORT = namedMap('rn_cgi_port', template`$raft_scheme:$http_host`, [
  comment('The port that the visitor has used.'),
  entry(String.raw`~^\w+:.*:(\d{1,5})$`, '$1'),
  entry('~^https:', 443),
  entry('default', 80),
])

const REQUEST_PARAMS: readonly Param[] = [
  ['REQUEST_METHOD', variable('request_method')],
  ['QUERY_STRING', variable('args')],
  ['REQUEST_SCHEME', variable('raft_scheme')],
  ['HTTPS', HTTPS],
  ['CONTENT_TYPE', variable('content_type')],
  ['CONTENT_LENGTH', variable('content_length')],
  ['SERVER_PROTOCOL', variable('server_protocol')],
  ['SERVER_NAME', variable('host')],
  ['SERVER_PORT', PORT],
  ['REMOTE_ADDR', variable('remote_addr')],
  ['REMOTE_PORT', variable('remote_port')],
  // A visitor's header `Proxy` would become HTTP_PROXY, which many libraries use as the proxy for
  // their outgoing requests (the attack "httpoxy").
  ['HTTP_PROXY', NONE],
  // nginx has already decoded a chunked body, so the application must not see this header.
  ['HTTP_TRANSFER_ENCODING', NONE],
]
const PHP_SERVER_PARAMS: readonly Param[] = [
  ['GATEWAY_INTERFACE', text('CGI/1.1')],
  // WordPress offers permalinks without index.php only if it recognises the web server's name.
  ['SERVER_SOFTWARE', template`nginx/$nginx_version`],
  ['SERVER_ADDR', variable('server_addr')],
  ['REDIRECT_STATUS', text('200')],
]

/**
 * Returns the parameter lines of a location. If a parameter is defined twice, the later definition
 * wins, so the site's option `params` overrides all others.
 * @param headers the request headers that the site sets or removes
 */
export function cgiParams(
  location: ResolvedLocation,
  headers: readonly Param[],
  scope: SiteScope,
): Statements {
  const module = nginxModuleOf(location)
  const standard = new Map([...REQUEST_PARAMS, ...when(runsPhp(location), ...PHP_SERVER_PARAMS)])
  const params = new Map<string, Value>([
    ...headers.map(([name, value]): Param => [headerParam(name), value]),
    ...standard,
    // The value is `$request_uri`, or the path of the error page while nginx fetches one.
    ['REQUEST_URI', requestTarget(scope)],
    // Without a password check, `$remote_user` is whatever name the visitor has sent.
    ...when<Param>(knowsUser(location.access), ['REMOTE_USER', variable('remote_user')]),
    ...(runsPhp(location) ? scriptParams(location, scope) : uwsgiParams(location)),
    ...Object.entries(location.params ?? {}).map(([name, value]): Param => [name, text(value)]),
  ])

  const lineOf = ([name, value]: Param) =>
    directive(
      `${module}_param`,
      verbatim(name),
      value,
      ...when(mayBeLeftOut(name, value), verbatim('if_not_empty')),
    )

  // If the site changes no standard parameter, it includes them from a file that sites share.
  const isStandard = [...standard].every(([name, value]) => params.get(name) === value)
  // `scope.defaults` is null for `site show --nginx`, whose output cannot include shared files.
  if (!scope.defaults || !isStandard) return [...params].map(lineOf)
  return [
    sharedFile(`defaults/${module}-params.conf`, [...standard].map(lineOf)),
    ...[...params].filter(([name]) => !standard.has(name)).map(lineOf),
  ]
}

function mayBeLeftOut(name: string, { source }: Value): boolean {
  return source === '' || (source.startsWith('$') && OPTIONAL.test(name))
}

/** Returns the parameters that tell php-fpm which script to run. */
function scriptParams(location: ResolvedLocation, scope: SiteScope): Param[] {
  const { phpRoot, directory = '' } = location
  // If the gateway may not serve the directory, the location responds with 503, and php.ts sets
  // none of the variables below. nginx would refuse a configuration that uses an undefined
  // variable.
  if (!scope.mayServe(directory)) return []
  // The option `phpRoot` is the directory's path as php-fpm sees it, for example in a container.
  const root =
    phpRoot === undefined ? variable(REAL_ROOT_VARIABLE) : text(phpRoot.replace(/\/+$/, ''))
  // `fileBaseOf` is the prefix of the URL that is not part of the path on disk.
  const name = template`${fileBaseOf(location)}${variable(SCRIPT_VARIABLE)}`
  return [
    ['DOCUMENT_ROOT', root],
    ['DOCUMENT_URI', template`${name}${variable(PATH_INFO_VARIABLE)}`],
    ['SCRIPT_FILENAME', template`${root}${variable(SCRIPT_VARIABLE)}`],
    ['SCRIPT_NAME', name],
    ['PATH_INFO', variable(PATH_INFO_VARIABLE)],
  ]
}

/**
 * Returns the path parameters for uwsgi. With the option `strip`, the removed prefix (`base`)
 * becomes `SCRIPT_NAME`, and `$uri` is the rest of the path.
 */
function uwsgiParams({ strip, base }: ResolvedLocation): Param[] {
  return [
    ...when<Param>(strip && base, ['SCRIPT_NAME', text(base)]),
    ['PATH_INFO', variable('uri')],
  ]
}

// Renders the lines that a site's server block needs if it has FastCGI (PHP) or uwsgi backends:
// buffering, retries and buffer sizes. proxy.ts adds them to the corresponding lines for HTTP
// backends.
//
// `scope.inherited` has the directives of the operator's `http {}`.

const MODULES = ['fastcgi', 'uwsgi'] as const

/** Returns the server block's lines for each of the two modules that the site uses. */
export function cgiDefaults(scope: SiteScope): Statements {
  const usedModules = MODULES.filter(module =>
    scope.locations.some(location => nginxModuleOf(location) === module),
  )
  return usedModules.flatMap(module => [
    directive(`${module}_buffering`, 'off'),
    // With ordinary `upstream` blocks (`isPlain`), each location has its own line (retry.ts).
    // Otherwise an njs script chooses the backends and retries.
    ...when(!scope.form.isPlain, directive(`${module}_next_upstream`, 'off')),
    ...responseBuffers(module, scope),
    // The operator's `http {}` may allow invalid header names. The site forbids them again, because
    // PHP would read a visitor's header X.Real.IP as X-Real-IP.
    ...when(module === 'fastcgi', ...override(scope, 'ignore_invalid_headers', 'on')),
  ])
}
