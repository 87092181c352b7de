/** Who gets in: by address, by password, or as another service says. All that are given must agree. */
import { isIP } from 'node:net'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import type { SiteContext } from './context.ts'
import { inheritsBuffers, tlsLines } from './proxy.ts'
import { asUrl, block, inert, type Lines, when, word } from './words.ts'

type Access = NonNullable<SiteLocation['access']>
type Service = NonNullable<Access['service']>

export const SIGN_IN_PAGE = 'error_page 401 = @sign-in;'
export const SERVICE_COOKIE = 'add_header Set-Cookie $rn_ac always;'

export function isGuarded({ allow, deny = [], users, service }: Access = {}): boolean {
  return deny.length > 0 || (allow ?? users ?? service) !== undefined
}

/**
 * @param outer what the block around it has
 * @param services all of the site
 */
export function accessLines(
  { allow, deny = [], users, service }: Access = {},
  outer: Access = {},
  { context, services }: { readonly context: SiteContext; readonly services: readonly Service[] },
): Lines {
  const hasList = allow !== undefined || deny.length > 0
  const entries = Object.entries(users ?? {}).map(([user, hash]) => `${user}:${hash}\n`)
  return [
    ...when(context.inherited.has('satisfy') && (hasList || users || service), 'satisfy all;'),
    ...deny.map(network => `deny ${network};`),
    ...(allow ? [...allow.map(network => `allow ${network};`), 'deny all;'] : []),
    ...when(!hasList && (outer.allow || outer.deny?.length), 'allow all;'),
    ...(users
      ? [
          'auth_basic Restricted;',
          `auth_basic_user_file ${context.file('htpasswd', entries.join(''))};`,
        ]
      : when(outer.users, 'auth_basic off;')),
    ...(service ? askLines(service, services) : when(outer.service, 'auth_request off;')),
  ]
}

/** No client can send this name, because it lacks the slash. */
function locationOf(service: Service, services: readonly Service[]): string {
  return `raft-access-${services.findIndex(({ url }) => url === service.url) + 1}`
}

function askLines(service: Service, services: readonly Service[]): Lines {
  const { headers = [], signIn } = service
  const variableOf = (name: string) => `$upstream_http_${name.toLowerCase().replaceAll('-', '_')}`
  // The script adds the way back after a `+`.
  const target = signIn ? word(`+${inert(asUrl(signIn))}`) : '$upstream_http_location'
  return [
    `auth_request ${locationOf(service, services)};`,
    `auth_request_set $rn_al ${target};`,
    'auth_request_set $rn_ac $upstream_http_set_cookie;',
    ...headers.map((name, at) => `auth_request_set $rn_a${at} ${variableOf(name)};`),
  ]
}

/** For the servers. A path that asks no service must not let the visitor send these headers either. */
export function identityHeaders(
  { users, service }: Access = {},
  all: readonly Access[],
): Record<string, string> {
  const names = all.flatMap(each => [
    ...(each.service?.headers ?? []),
    ...(each.users ? ['X-Forwarded-User'] : []),
  ])
  return Object.fromEntries([
    ...names.filter(name => !/^authorization$/i.test(name)).map(name => [name, '""']),
    ...(users ? Object.entries({ Authorization: '""', 'X-Forwarded-User': '$remote_user' }) : []),
    ...(service?.headers ?? []).map((name, at) => [name, `$rn_a${at}`]),
  ])
}

export function serviceLocations(services: readonly Service[], context: SiteContext): Lines[] {
  const byName = new Map(services.map(service => [locationOf(service, services), service]))
  const signIn = block('location @sign-in', [
    'if ($rn_al = "") { return 401; }',
    'set $raft_rule auth;',
    ...['allow all;', 'auth_basic off;', 'auth_request off;'],
    'js_content raft_site.more.variables.signIn;',
  ])
  const questions = [...byName].map(([name, { url }]) =>
    block(`location = ${name}`, questionLines(new URL(url), context)),
  )
  return services.length === 0 ? [] : [...questions, signIn]
}

/** The headers are those that Authelia, Authentik and oauth2-proxy read. */
function questionLines(url: URL, context: SiteContext): Lines {
  const { protocol, host, hostname, port, pathname, search } = url
  const address = context.addressOf(hostname) ?? hostname
  const isKnown = isIP(address.replace(/[[\]]/g, '')) !== 0
  // nginx does not start if it cannot resolve a name, unless a variable makes it wait for a request. This one is empty.
  const late = isKnown ? '' : '$is_args'
  const path = `${pathname}${search}`.replaceAll('$', '%24')
  const original = '$raft_scheme://$raft_pool_host$request_uri'
  const headers = {
    Host: word(inert(host)),
    'Content-Length': '""',
    Connection: 'close',
    'X-Real-IP': '$remote_addr',
    'X-Forwarded-For': '$remote_addr',
    'X-Forwarded-Method': '$request_method',
    'X-Original-Method': '$request_method',
    'X-Forwarded-Proto': '$raft_scheme',
    'X-Forwarded-Host': '$raft_pool_host',
    'X-Forwarded-Uri': '$request_uri',
    'X-Original-URI': '$request_uri',
    'X-Original-URL': original,
    'X-Auth-Request-Redirect': original,
  }
  const needsResolver = !isKnown && !context.inherited.has('resolver')
  return [
    'internal;',
    ...when(needsResolver, `resolver ${context.resolvers.join(' ')} valid=10s;`),
    ...(protocol === 'https:' ? tlsLines('proxy', { name: hostname }, context) : []),
    ...['proxy_pass_request_body off;', 'client_max_body_size 0;', 'proxy_http_version 1.1;'],
    ...['proxy_connect_timeout 2s;', 'proxy_read_timeout 30s;'],
    // Authentik responds with a whole token in a header.
    ...when(!inheritsBuffers(context), 'proxy_buffer_size 32k;', 'proxy_buffers 8 16k;'),
    ...Object.entries(headers).map(([name, value]) => `proxy_set_header ${name} ${value};`),
    `proxy_pass ${word(`${protocol}//${inert(address)}${port && `:${port}`}${path}${late}`)};`,
  ]
}
