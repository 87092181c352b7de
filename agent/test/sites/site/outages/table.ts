/** What each view says about each outage of a site on two gateways. */

export const KINDS = ['http', 'php', 'files', 'tcp', 'udp'] as const
export type Kind = (typeof KINDS)[number]

export interface Views {
  /** the state in `site list` */
  readonly list: string
  /** the health in `top` */
  readonly top: string
  /** the colour and the word on the page */
  readonly page: string
  /** the alerts of the site's problems in `status`, without those that others cause */
  readonly status: string
  /** the alerts that are posted */
  readonly webhook: string
  /** the statuses of `/readyz/SITE` on the first and the second gateway */
  readonly ready: string
}

const PROXIED: readonly Kind[] = ['http', 'php', 'tcp', 'udp']
const APPLICATIONS: readonly Kind[] = ['http', 'php']
const STREAMS: readonly Kind[] = ['tcp', 'udp']
const BOTH = '200 200'
const SECOND = '503 200'

function row(kinds: readonly Kind[], ...cells: [string, string, string, string, string]) {
  const [list, top, page, alerts, ready] = cells
  const views: Views = { list, top, page, status: alerts, webhook: alerts, ready }
  return { kinds, views }
}

export const OUTAGES = {
  none: row(KINDS, 'live', 'ok', 'good live', '', BOTH),
  'no visitors': row(KINDS, 'live', 'ok', 'good live', '', BOTH),
  'no checks': row(PROXIED, 'live', 'ok', 'good live', '', BOTH),
  'no checks and no visitors': row(PROXIED, 'live', 'unknown', 'idle live', '', BOTH),
  'silent backends': row(['udp'], 'live', 'unknown', 'idle live', '', BOTH),
  'all backends down': row(PROXIED, 'down', 'failing', 'bad down', 'PoolDown', BOTH),
  'all backends down, no visitors': row(PROXIED, 'down', 'failing', 'bad down', 'PoolDown', BOTH),
  // nginx logs such a session like that of a silent backend.
  'a closed port, no checks': row(['udp'], 'live', 'unknown', 'idle live', '', BOTH),
  'all backends down, no checks': row(
    ['http', 'php', 'tcp'],
    'down',
    'failing',
    'bad down',
    'PoolDown',
    BOTH,
  ),
  'one backend down': row(PROXIED, 'degraded', 'degraded', 'warn degraded', '', BOTH),
  'one backend down, no checks': row(['http'], 'degraded', 'degraded', 'warn degraded', '', BOTH),
  'the backend of a path down': row(
    APPLICATIONS,
    'degraded',
    'degraded',
    'warn degraded',
    'PoolDown',
    BOTH,
  ),
  'backends down on one gateway': row(
    PROXIED,
    'degraded',
    'degraded',
    'warn degraded',
    'PoolDown',
    SECOND,
  ),
  'backends respond with 500': row(APPLICATIONS, 'down', 'failing', 'bad down', 'PoolDown', BOTH),
  'backends time out': row(APPLICATIONS, 'down', 'failing', 'bad down', 'PoolDown', BOTH),
  'directory missing': row(['files'], 'down', 'failing', 'bad down', 'SiteNotServed', BOTH),
  'directory missing on one gateway': row(
    ['files', 'php'],
    'degraded',
    'degraded',
    'warn degraded',
    'SiteNotServed',
    SECOND,
  ),
  'certificate missing': row(
    ['http', 'php', 'files', 'tcp'],
    'down',
    'failing',
    'bad down',
    'SiteNotServed',
    BOTH,
  ),
  'certificate missing on one gateway': row(
    ['http', 'php', 'files', 'tcp'],
    'degraded',
    'degraded',
    'warn degraded',
    'SiteNotServed',
    SECOND,
  ),
  'nginx down on one gateway': row(
    KINDS,
    'degraded',
    'degraded',
    'warn degraded',
    'NginxDown',
    SECOND,
  ),
  'nginx hangs on one gateway': row(
    KINDS,
    'degraded',
    'degraded',
    'warn degraded',
    'NginxDown',
    SECOND,
  ),
  'nginx down': row(KINDS, 'down', 'failing', 'bad down', 'NginxDown', BOTH),
  'disk full on one gateway': row(
    APPLICATIONS,
    'degraded',
    'degraded',
    'warn degraded',
    'SiteErrors',
    SECOND,
  ),
  'disk full': row(APPLICATIONS, 'degraded', 'degraded', 'warn degraded', 'SiteErrors', BOTH),
  'disk full, no uploads': row(KINDS, 'live', 'ok', 'good live', '', BOTH),
  'its clients refused after a change': row(
    STREAMS,
    'degraded',
    'degraded',
    'warn degraded',
    'SiteErrors',
    BOTH,
  ),
  'everybody refused from the start': row(
    STREAMS,
    'degraded',
    'degraded',
    'warn degraded',
    '',
    BOTH,
  ),
  'only strangers refused': row(STREAMS, 'live', 'ok', 'good live', '', BOTH),
  maintenance: row(['http', 'php', 'files'], 'maintenance', 'off', 'idle maintenance', '', BOTH),
} as const

export type Outage = keyof typeof OUTAGES

/** Returns the second word of the line that begins with the site's name. */
export function wordIn(text: string, site: string): string {
  const line = text.split('\n').find(each => each.startsWith(`${site} `))
  return line?.split(/ +/)[1] ?? ''
}

/** Such as `PoolDown` for the ids `RaftNginxPoolDown/shop`. */
export function alertsOf(ids: readonly string[]): string {
  return [...new Set(ids.map(id => /^RaftNginx(\w+)/.exec(id)?.[1]))].sort().join(' ')
}
