/**
 * A site, in two forms. `SiteSpec` is what people write: in the API, in a file, on the page. It may name servers. `Site` is the
 * stored rule, in which these have become pools. Missing fields stay missing, so that an export is as short as what was typed.
 */
import { isIPv4 } from 'node:net'
import { z } from 'zod'
import { parsedOrNull } from '../../lib/parsed-or-null.ts'
import { hostName, normalName } from '../host-names.ts'
import { formatNetwork, parseNetwork } from '../network.ts'
import { BALANCE, SERVERS_MAX } from '../pools/api-types.ts'
import { COMMON_FIELDS, LINE, parsedBy, RULE_NAME } from '../rules/kind.ts'
import { LIMIT_FIELDS } from '../rules/limit-fields.ts'
import { PASSWORD_HASH } from './passwords.ts'

const PATHS_MAX = 64
/** Stands for a secret that the reader may not see. */
export const HIDDEN = '(hidden)'
/** The names of headers whose values count as secrets. */
export const SECRET_HEADER = /auth|token|key|secret|pass|cookie|signature|credential(?!s)/i

/** Also reads `https://Shop.Example/`. An IPv4 address is a name too. */
export const siteName = parsedBy(text => {
  const bare = text.replace(/^https?:\/\//i, '').replace(/\/$/, '')
  const name = isIPv4(bare) ? bare : normalName(bare)
  if (name !== null) return name
  if (/^[^:/]+:\d+$/.test(bare))
    throw new Error('must have no port: the settings sites.http and sites.https choose the ports')
  if (/\S[\s,]+\S/.test(bare)) throw new Error('must be one name: further names are aliases')
  if (/^[^:/]+\/./.test(bare))
    throw new Error('must have no path: a site has its paths as settings')
  throw new Error('must be a host name like shop.example or *.shop.example')
})

/** Decoded, as nginx compares it. `/api/*` is read as `/api`. */
export const PATH = parsedBy(text => {
  const path = parsedOrNull(() => decodeURIComponent(text.replace(/\/\*$/, '') || '/'))
  if (text === '' || path === null || !/^\/[^*?#%\p{Cc}\p{Cs}]{0,199}$/u.test(path))
    throw new Error('must be a path such as /api, of at most 200 characters and without * ? # %')
  if (/\/\/|\/\.\.?(?:\/|$)/.test(path)) throw new Error('must be a path without //, /./ and /../')
  return path
})
const DURATION = z
  .string()
  .regex(/^[1-9]\d{0,5}[smhd]$/, 'must be a whole number with s, m, h or d, such as 90s')
const SIZE = z
  .string()
  .regex(/^(?:0|[1-9]\d{0,5}[kmg])$/, 'must be such as 512k, 20m or 1g; 0: any')
const HEADER_NAME = z
  .string()
  .regex(/^[A-Za-z0-9][\w-]{0,45}$/, 'must be the name of a header, of at most 46 characters')
const NETWORKS = z.array(parsedBy(text => formatNetwork(parseNetwork(text)))).max(1000)
const HEADERS = z.record(
  HEADER_NAME,
  LINE.max(2000).refine(text => text !== HIDDEN, 'is only a placeholder for a secret'),
)
const SERVERS = z.array(LINE.max(300)).max(SERVERS_MAX)
const PEM = z
  .string()
  .max(65_536)
  .regex(/-----BEGIN CERTIFICATE-----/, 'must be certificates as PEM')
  .refine(text => !text.includes('PRIVATE KEY'), 'must not have a private key')
const USER = z
  .string()
  .regex(
    /^[^\s:#\p{Cc}\p{Cs}][^:\p{Cc}\p{Cs}]{0,63}$/u,
    'must be a name of 1 to 64 characters, without a colon',
  )
const WEB_URL = LINE.max(500).refine(
  text => /^https?:\/\/\S+$/.test(text) && URL.canParse(text),
  'must be a URL with http:// or https://',
)

const access = z.strictObject({
  allow: NETWORKS.min(1, 'must not be empty; leave it out to let everybody in')
    .optional()
    .describe('Only these addresses and networks get in.'),
  deny: NETWORKS.optional().describe('These do not.'),
  users: z
    .record(USER, PASSWORD_HASH)
    .optional()
    .describe('Basic authentication: the hash of each password, as in a htpasswd file.'),
  service: z
    .strictObject({
      url: WEB_URL.describe('It answers 2xx to let a request in, else 401 or 403.'),
      headers: z
        .array(HEADER_NAME)
        .max(16)
        .optional()
        .describe('Passed from its response to the servers.'),
      signIn: LINE.max(500).optional().describe('Visitors who get a 401 are sent to this URL.'),
    })
    .optional(),
})

/** A path has the value of the path or site around it, unless it has its own. */
const INHERITED = {
  access: access.optional().describe('On a path, {} lets everybody in.'),
  headers: HEADERS.optional().describe("For responses. They replace the servers'; empty removes."),
  requestHeaders: HEADERS.optional().describe('For the servers; empty removes.'),
  bodySize: SIZE.optional().describe('Largest body of a request.'),
  timeout: DURATION.optional().describe('How long a server may be silent.'),
  connectTimeout: DURATION.optional(),
  compress: z.boolean().optional().describe('gzip for text. Default: true.'),
  cache: z
    .union([z.boolean(), DURATION])
    .optional()
    .describe('true: as the servers allow. A time: also that long where they say nothing.'),
  credentialHeaders: z
    .array(HEADER_NAME)
    .max(16)
    .optional()
    .describe(
      'Request headers that identify a visitor, besides the common ones. The cache stores responses to such requests only if they are public. A path adds to the list around it.',
    ),
  cacheShared: z
    .boolean()
    .optional()
    .describe('true: all visitors share the cache, whatever their cookies and credentials.'),
  serveScripts: z
    .boolean()
    .optional()
    .describe('true: a directory also serves the source of scripts, such as .php files.'),
}

/** Where requests go: to one of pool, redirect and directory. A path without any goes where the site's requests go. */
const TARGET = {
  pool: RULE_NAME.optional(),
  protocol: z
    .enum(['http', 'https', 'grpc', 'grpcs'])
    .optional()
    .describe('Of the servers. Default: http.'),
  serverTls: z
    .strictObject({
      name: hostName.optional().describe("In the servers' certificates."),
      ca: PEM.optional().describe("Roots, as PEM. Default: the host's."),
      verify: z.boolean().optional().describe('Default: true.'),
    })
    .optional(),
  redirect: LINE.min(1).max(2000).optional().describe('A URL or a path.'),
  status: z
    .literal([301, 302, 303, 307, 308])
    .optional()
    .describe('Of the redirect. Default: 301.'),
  keepPath: z.boolean().optional().describe('Append the rest of the path to the redirect.'),
  directory: LINE.max(500)
    .startsWith('/', 'must be a full path, such as /var/www/shop')
    .optional()
    .describe('On each gateway.'),
  fallback: PATH.optional().describe(
    'File of the directory for paths without one, such as /index.html.',
  ),
}

/** What a spec has besides the stored fields. */
const TYPED = {
  to: SERVERS.optional().describe(
    'In place of a pool: servers as HOST:PORT or as a URL, perhaps with *WEIGHT. Empty: they register themselves.',
  ),
  check: z
    .union([LINE.max(1001), z.literal(false)])
    .optional()
    .describe('Path of their health check, or tcp. false: none. Default: a connection every 5 s.'),
  backup: SERVERS.optional().describe('Servers that get requests only while the others cannot.'),
  balance: BALANCE.optional(),
  slowStart: DURATION.optional().describe(
    'A server that is new or back reaches its weight in this time.',
  ),
  access: access
    .extend({
      passwords: z
        .record(USER, LINE.min(1).max(200))
        .optional()
        .describe('Further users, each with a password. Only its hash is stored.'),
    })
    .optional()
    .describe('On a path, {} lets everybody in.'),
}

const PATH_FIELDS = {
  path: PATH.describe('/api covers /api and /api/…. The longest wins.'),
  exact: z.boolean().optional().describe('Only this very path.'),
  strip: z.boolean().optional().describe('The servers get the rest of the path.'),
  ...TARGET,
  ...INHERITED,
}

const limit = z.strictObject({
  rate: LIMIT_FIELDS.rate.describe('Such as 100/s or 10/m, over all gateways.'),
  burst: LIMIT_FIELDS.burst
    .optional()
    .describe(
      'Further requests at once. Default: so that the whole number of the rate may come at once.',
    ),
  by: LIMIT_FIELDS.by.optional().describe('As for a rate limit. Default: ip.'),
  path: PATH.optional(),
})

/** The site's own target serves all that no path covers; without one, that is 404. */
const SITE_FIELDS = {
  aliases: z.array(siteName).max(99).optional().describe('Further names, wildcards too.'),
  tls: z
    .enum(['auto', 'acme', 'imported', 'internal', 'off'])
    .optional()
    .describe('Default: auto.'),
  acme: z
    .strictObject({
      directory: z
        .url({ protocol: /^https$/, error: 'must be an https:// URL' })
        .max(400)
        .optional(),
      ca: PEM.optional().describe("Roots of the directory's own certificate, as PEM."),
      email: z.email().max(254).optional(),
      dns: z.boolean().optional(),
    })
    .optional(),
  keepHttp: z.boolean().optional().describe('Serve HTTP too, in place of the redirect to HTTPS.'),
  ...TARGET,
  ...INHERITED,
  limits: z.array(limit).max(16).optional(),
  maintenance: z
    .strictObject({
      on: z.boolean(),
      page: z.string().max(65_536).optional().describe('HTML, sent with status 503.'),
      except: z.array(PATH).max(32).optional(),
    })
    .optional(),
}

export const siteSchema = z.strictObject({
  ...COMMON_FIELDS,
  ...SITE_FIELDS,
  paths: z.array(z.strictObject(PATH_FIELDS)).max(PATHS_MAX).optional(),
})

const { off, expires, reason, group } = COMMON_FIELDS

export const siteSpec = z.strictObject({
  off,
  expires,
  reason,
  group,
  ...SITE_FIELDS,
  ...TYPED,
  paths: z
    .array(z.strictObject({ ...PATH_FIELDS, ...TYPED }))
    .max(PATHS_MAX)
    .optional(),
})

export type Site = z.output<typeof siteSchema>
export type SiteSpec = z.output<typeof siteSpec>
