/** A site as a file for the operator's own configuration. Pure. */

import { withSiteLines } from '../../../compiler/site-lines.ts'
import type { Config } from '../../../config/config.ts'
import { COMPILED_LINK } from '../../../model/rules/compiled.ts'
import { resolveLocations } from '../../../model/sites/locations.ts'
import { SITE_LIMIT_VARIABLE } from '../../../model/sites/own-rules.ts'
import { namesOf, poolsOf } from '../../../model/sites/parts.ts'
import type { Site } from '../../../model/sites/site.ts'
import { ROOT_FILES } from '../../../os/trusted-roots.ts'
import type { SiteContext } from './context.ts'
import { folderOf } from './gateway.ts'
import { cacheLine, NAME_CHARS_USUAL } from './http.ts'
import { usesCache } from './proxy.ts'
import { definitionsFor, httpsPortText, siteText } from './server.ts'
import { listenText } from './sockets.ts'
import { type Lines, when } from './words.ts'

const CERTIFICATE_NOTE: Lines = [
  "It needs the site's certificate. Before you remove the site, give each edge that has this file",
  'the label for that: raft-nginx gateway label EDGE certificates=without-site',
]

/** @throws Error if nginx cannot hold the site */
export function takeOverText(id: string, site: Site, settings: Config['sites']): string {
  const name = folderOf(id)
  const hasTls = site.tls !== 'off'
  const files = new Map<string, string>()
  const context: SiteContext = {
    names: namesOf(id, site),
    listen: listenLines(id, hasTls, settings),
    httpsPort: hasTls && !site.keepHttp ? httpsPortText(settings) : null,
    inherited: new Map(),
    hiddenHeaders: new Map(),
    keepsSlashes: false,
    hasTraffic: true,
    cacheZone: name,
    roots: ROOT_FILES[0],
    resolvers: ['127.0.0.53'],
    addressOf: host => (host === 'localhost' ? '127.0.0.1' : undefined),
    isCompiled: false,
    refusalOf: () => null,
    file(extension, text) {
      const number = files.size === 0 ? '' : `-${files.size + 1}`
      if (!files.has(text)) files.set(text, `${name}${number}.${extension}`)
      return files.get(text) ?? ''
    },
  }
  const limits = new Map(site.limits?.length ? [[id, `set $${SITE_LIMIT_VARIABLE} limit;`]] : [])
  const server = withSiteLines(siteText(site, context), limits)
  const cache = cacheLine(`cache-${name}`, name, settings.cacheMb)
  const http = [
    ...definitionsFor(server, settings),
    ...when(resolveLocations(site).some(usesCache), cache),
  ]
  const notes = [...steps(id, site), ...[...files].flatMap(fileNote)]
  if (server.includes(' resolver ')) notes.push('', 'Give the line "resolver" your name server.')
  if (http.includes(cache))
    notes.push(
      '',
      "Give the cache a directory; this one is in nginx's prefix.",
      'It inherits proxy_cache_valid, proxy_cache_methods and proxy_ignore_headers from http {}.',
      'If you have such lines there, check that they store no personal responses.',
    )
  if (context.names.some(each => each.length > NAME_CHARS_USUAL))
    notes.push('', 'A name this long needs "server_names_hash_bucket_size 512;" in http {}.')
  if (hasTls)
    notes.push('', 'From nginx 1.25.1, write "http2 on;" in place of the word in "listen".')
  return [...notes.map(note => `# ${note}`.trim()), ...http, '', server].join('\n')
}

function steps(id: string, site: Site): Lines {
  const pools = poolsOf(site)
  return [
    `The site ${id} as your own configuration. On each gateway, save it where your servers are,`,
    'and reload nginx: your server then has these names, and the site gives way.',
    ...when(pools.length > 0, `It needs the pool ${pools.join(', ')}.`),
    ...when(site.tls !== 'off', ...CERTIFICATE_NOTE),
    ...when(site.limits?.length, "The site's limits apply while the site is stored."),
    `To end the site and keep what this file needs: raft-nginx site remove '${id}' --keep`,
  ]
}

function fileNote([text, name]: readonly [string, string]): Lines {
  const lines = text.trimEnd().split('\n')
  return ['', `Save these lines as ${name} beside nginx.conf:`, ...lines.map(line => `  ${line}`)]
}

function listenLines(id: string, hasTls: boolean, settings: Config['sites']): Lines {
  const addresses = settings.address === null ? ['0.0.0.0', '::'] : [settings.address]
  const on = (port: number, options: string) =>
    addresses.map(address => `listen ${listenText({ address, port })}${options};`)
  const certificate = `include ${COMPILED_LINK}/certificates/${folderOf(id)}/*.conf;`
  return [
    ...on(settings.http, ''),
    ...when(hasTls, ...on(settings.https, ' ssl http2'), certificate),
  ]
}
