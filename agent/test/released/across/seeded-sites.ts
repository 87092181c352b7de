/** Sites with each kind of target, first alone, then with each option, then with random options and paths. All backends are on loopback. */

import { Prng } from '../../../src/lib/pure/prng.ts'
import { hashPassword } from '../../../src/sites/model/sites/passwords.ts'
import type { Backends } from './backends.ts'

export type Spec = Readonly<Record<string, unknown>>

/** The path below which the sites have other settings. The generated targets and redirects use it too. */
export const PATH = '/app'

async function targetsOf({ http, php, uwsgi }: Backends, directory: string) {
  const [first, second, other] = await Promise.all(
    ['pair', 'pair', 'other'].map(name => http.listenAs(name)),
  )
  return {
    http: { to: [`127.0.0.1:${http.port}`] },
    php: { directory, php: [php.socket] },
    uwsgi: { to: [`uwsgi://${uwsgi}`] },
    files: { directory },
    pair: { to: [first, second] },
    'files-or-http': { directory, to: [other] },
    'php-tcp': { directory, php: [php.tcp] },
    redirect: { redirect: 'https://other.example/new' },
    respond: { respond: { status: 200, body: '{"a": "$b"}', type: 'application/json' } },
  }
}

type Target = keyof Awaited<ReturnType<typeof targetsOf>>

const BACKENDS: readonly Target[] = ['http', 'php', 'uwsgi']
const ALL: readonly Target[] = [...BACKENDS, 'files']

/** Each setting, after the targets on which it has an effect. */
function settingsOf({ http }: Backends): (readonly [readonly Target[], Spec])[] {
  const on = (targets: readonly Target[], ...specs: Spec[]) =>
    specs.map(spec => [targets, spec] as const)
  const service = { url: `http://127.0.0.1:${http.port}/allow`, headers: ['Remote-User'] }
  const errorPages = { 403: '/404.html', 404: '/404.html', 500: '/404.html' }
  const origins = ['https://other.example']
  return [
    ...on(
      ALL,
      { access: { users: { ann: hashPassword('pw') } } },
      { access: { service } },
      { access: { allow: ['127.0.0.0/8'] } },
      { access: { deny: ['127.0.0.0/8'] } },
      { methods: ['GET', 'POST'] },
      { denyUserAgents: ['ExampleBot'] },
      { errorPages },
      { headers: { 'X-Frame-Options': 'DENY', 'X-Odd': '$host "a"', Link: '' } },
      { headersFrom: { 'X-Request-Id': 'request-id' } },
      { cacheControl: 'public, max-age=60' },
      { cors: { origins } },
      { cors: { origins, credentials: true, exposeHeaders: ['ETag'], maxAge: '2h' } },
      { compress: false },
      { bodySize: '10k' },
      { connectionsPerClient: 20 },
      { logQuery: false },
      { accessLog: 'json' },
      { limits: [{ rate: '10000/s' }] },
      { maintenance: { on: true, page: '<p>Back soon</p>', except: [PATH] } },
    ),
    ...on(
      BACKENDS,
      { cache: true },
      { cache: '10m', cacheSize: '20m' },
      { cache: '10m', cacheShared: true },
      { cache: true, credentialHeaders: ['X-Odd'] },
      { errorPages, interceptErrors: true },
      { requestHeaders: { 'X-Tenant': 'shop', Cookie: '' } },
      { requestHeadersFrom: { 'True-Client-IP': 'client-address' } },
      { forwardedFor: 'replace' },
      { bufferRequests: false },
      { bufferResponses: true },
      { timeout: '90s', connectTimeout: '5s' },
      { connectionShare: 50, diskShare: 50 },
    ),
    ...on(
      ['http'],
      { rewriteLocation: { 'https://other.example/': '/moved/' } },
      { cookieFlags: { a: ['samesite=lax'], '*': ['secure'] } },
      { upgrades: ['tcp'] },
      { check: '/health' },
    ),
    ...on(['pair'], { balance: 'ip' }, { balance: 'least-conn' }, { slowStart: '30s' }),
    ...on(
      ['files'],
      { fallback: '/index.html' },
      { serveScripts: true },
      { extensions: ['html'] },
      { listing: true },
      { precompressed: true },
    ),
    ...on(
      ['php'],
      { scripts: ['/index.php', '/admin/**'] },
      { frontController: '/app.php' },
      { frontController: false },
      { params: { APP_ENV: 'production', ODD: '$host "a"' } },
    ),
    ...on(['redirect'], { keepPath: true }, { status: 302 }),
  ]
}

/** What a path covers, and what it does beside its target. */
const PATH_FORMS: readonly Spec[] = [
  { path: PATH },
  { path: PATH, strip: true },
  { path: PATH, strip: true, keepRedirects: true },
  { path: `${PATH}/a`, exact: true },
  { path: PATH, internal: true },
  { suffixes: ['.css', '.gz'], ignoreCase: true },
  { pattern: `^${PATH}/(a.*)$` },
]
const REWRITES: readonly Spec[] = [
  { path: PATH, rewrite: '/docs/$1' },
  { pattern: `^${PATH}/(a.*)$`, rewrite: '/$1' },
]

/** Two options that set the same thing: those of a site, and those of its paths. */
const OVERLAPS: readonly (readonly [site: Spec, ...paths: Spec[]])[] = [
  [{ cacheControl: 'public, max-age=60' }, { headers: { 'Cache-Control': 'no-store' } }],
  [{ access: { deny: ['127.0.0.0/8'] } }, { access: { allow: ['127.0.0.0/8'] } }],
  [{ cors: { origins: ['*'] } }, { headers: { 'Access-Control-Allow-Origin': '' } }],
  [
    { headers: { 'Access-Control-Allow-Origin': '*' } },
    { cors: { origins: ['https://other.example'] } },
    { exact: true, cors: { origins: [] } },
  ],
  [
    { headers: { 'X-A': 'a' }, requestHeaders: { 'X-A': 'a', 'X-Forwarded-For': '' } },
    {
      headersFrom: { 'X-A': 'method' },
      requestHeadersFrom: { 'X-A': 'method' },
      forwardedFor: 'replace',
    },
  ],
]
const MANY_SUFFIXES = [...'abcdef'].map(letter => ({
  suffixes: Array.from({ length: 25 }, (_, at) => `.${letter}${at}`),
  compress: false,
}))

export interface SeededSite {
  readonly name: string
  /** The fullest first. The release stores the first one that it accepts. */
  readonly specs: readonly Spec[]
  /** It has only a target. */
  readonly isPlain: boolean
  /** paths that it gets in any case */
  readonly targets?: readonly string[]
}

export interface Breadth {
  readonly seed: number
  /** true: each setting and each form of a path with all its targets; false: with one of them */
  readonly isFull: boolean
  readonly randomSites: number
}

export async function seededSites(
  backends: Backends,
  directory: string,
  { seed, isFull, randomSites }: Breadth,
): Promise<SeededSite[]> {
  const random = new Prng(seed)
  const pick = <Item>(items: readonly Item[]) => items[random.between(0, items.length)] as Item
  const some = <Item>(items: readonly Item[]) => (isFull ? items : [pick(items)])
  const targets = await targetsOf(backends, directory)
  const settings = settingsOf(backends)
  const names = Object.keys(targets) as Target[]
  const settingFor = (target: Target): Spec =>
    pick(settings.filter(([fitting]) => fitting.includes(target)))?.[1] ?? {}
  const sites: SeededSite[] = []
  /** Each part adds to those before it. */
  const add = (label: string, ...parts: Spec[]): void => {
    const isPlain = parts.length === 1
    const tls = isPlain || sites.length % 4 === 0 ? { keepHttp: true } : { tls: 'off' }
    const specs = parts.map((_, at) => Object.assign({}, tls, ...parts.slice(0, at + 1))).reverse()
    const name = `${label.toLowerCase()}-${sites.length}.example`
    sites.push({ name, specs: label === 'random' ? specs : specs.slice(0, 1), isPlain })
  }
  for (const name of names) add(name, targets[name])
  for (const [fitting, setting] of settings)
    for (const name of some(fitting))
      add(`${name}-${Object.keys(setting)[0]}`, targets[name], setting)
  for (const form of PATH_FORMS)
    for (const name of some(ALL).filter(name => !form.keepRedirects || name === 'http'))
      add(`${name}-path`, targets['files-or-http'], { paths: [{ ...form, ...targets[name] }] })
  for (const path of REWRITES)
    for (const name of some(ALL)) add(`${name}-rewrite`, targets[name], { paths: [path] })
  for (let count = 0; count < randomSites; count++) {
    const outer = pick([...ALL, ...names])
    const inner = pick([...ALL, ...names])
    const path = pick([{ ...pick(PATH_FORMS), ...targets[inner] }, { path: PATH }])
    const paths = [{ ...path, ...settingFor(pick(ALL)), ...settingFor(inner) }]
    const own = [settingFor(outer), settingFor(pick(ALL)), settingFor(outer)]
    add('random', targets[outer], own[0] ?? {}, { paths: [path] }, { paths }, ...own.slice(1))
  }
  for (const [site, ...paths] of OVERLAPS)
    add('overlap', targets.http, { ...site, paths: paths.map(path => ({ path: PATH, ...path })) })
  const addClosed = (label: string, spec: Spec, target: string): void => {
    const specs = [{ tls: 'off', ...spec }]
    sites.push({ name: `closed-${label}.example`, specs, isPlain: false, targets: [target] })
  }
  addClosed('suffixes', { ...targets.http, paths: MANY_SUFFIXES }, `/${'a'.repeat(5_000)}`)
  const secret = { path: '/a.js', exact: true, access: { deny: ['127.0.0.0/8'] } }
  addClosed('copy', { directory, precompressed: true, paths: [secret] }, '/a.js.gz')
  return sites
}
