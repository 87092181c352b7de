/** What a site changes in the exchange with its backends, besides single headers. */
import { type Fields, type OptionGroup, option } from './option.ts'
import { choice, list, map, scalar, type ValueType } from './value-types.ts'

/** After an upgrade to one of these, a client could send requests that nginx never sees. */
const CARRIES_HTTP = /^(?:h2|(?:http|tls)(?:\/|$))/

const UPGRADE = scalar(
  ({ z }) =>
    z
      .string()
      .regex(/^[a-z0-9][a-z0-9._+/-]{0,63}$/, 'must be one protocol in lower case, such as tcp')
      .refine(
        name => !CARRIES_HTTP.test(name),
        'would let clients send requests past all rules; for gRPC, use the protocol grpc',
      ),
  text => text.toLowerCase(),
)

const URL_START = /^(?:https?:\/\/|\/)[!-~]{0,200}$/
const URL_START_ADVICE = 'must be the start of a URL, with http://, https:// or /'

const COOKIE_FLAGS = [
  'secure',
  'nosecure',
  'httponly',
  'nohttponly',
  'samesite=strict',
  'samesite=lax',
  'samesite=none',
  'nosamesite',
] as const

export type CookieFlag = (typeof COOKIE_FLAGS)[number]

/** The attribute of a cookie that a flag sets or removes. */
export function attributeOf(flag: CookieFlag): string {
  return flag.replace(/^no|=.*/g, '')
}

const FLAG_LIST = list(choice(...COOKIE_FLAGS), { max: 3, ifEmpty: 'needs a flag such as secure' })
/** A flag of the command and a line of the form give the list as one text, perhaps with the semicolons of Set-Cookie. */
const FLAGS_OF_COOKIE: ValueType<CookieFlag[]> = {
  ...FLAG_LIST,
  read: given =>
    FLAG_LIST.read([typeof given === 'string' ? given.replaceAll(';', ',') : given].flat()),
}

/** nginx has these directives for no other protocol. */
function needsHttp({ protocol, php, to }: Fields): string | false {
  const named = [protocol, to].flat().join(' ')
  const isOther = php !== undefined || /(?:^| )(?:grpcs?|fastcgi|uwsgi)(?: |:\/\/)/.test(named)
  return isOther && 'works only with backends that speak HTTP: set it on a path with such backends'
}

function contradiction(cookies: Readonly<Record<string, readonly CookieFlag[]>>): string | false {
  const isTwice = (flags: readonly CookieFlag[]): boolean =>
    new Set(flags.map(attributeOf)).size < flags.length
  const [name] = Object.entries(cookies).find(([, flags]) => isTwice(flags)) ?? []
  return name !== undefined && `${name} has two flags for one attribute`
}

export const FORWARDING = {
  title: 'Forwarding',
  options: {
    upgrades: option({
      scope: 'inherited',
      type: list(UPGRADE, { max: 16, emptyWord: 'none' }),
      flag: '--upgrade <protocol...>',
      help: 'protocols to which a client may upgrade, besides websocket; never h2c',
      fault: (_, location) => needsHttp(location),
      form: { label: 'Upgrades besides WebSocket', placeholder: 'tcp', isHalf: true },
      example: ['tailscale-control-protocol', 'tcp'],
    }),
    forwardedFor: option({
      scope: 'inherited',
      type: choice('append', 'replace'),
      flag: '--forwarded-for <mode>',
      help: "append the client's address to X-Forwarded-For, or replace all forwarding headers that it sends",
      default: 'replace, except from a trusted proxy',
      form: { label: 'X-Forwarded-For', isHalf: true },
      example: 'append',
    }),
    rewriteLocation: option({
      scope: 'inherited',
      merge: maps => Object.assign({}, ...maps),
      type: map(
        ({ z }) =>
          z
            .string()
            .regex(URL_START, URL_START_ADVICE)
            .refine(text => !text.includes('='), 'must not have ='),
        scalar(({ z }) => z.string().regex(URL_START, URL_START_ADVICE)),
        { entriesMax: 16, keysHaveColons: true },
      ),
      flag: '--rewrite-location <pair...>',
      help: "FROM=TO: replaces this start of the backends' Location and Refresh headers",
      description: "Replaces the start of the backends' Location and Refresh headers.",
      fault: (_, location) => needsHttp(location),
      form: {
        label: 'Rewrite redirects',
        placeholder: 'http://10.0.0.8:8080/=/',
        hint: 'FROM=TO, one a line.',
      },
      example: { 'http://': 'https://', 'http://10.0.0.8:8080/': '/' },
    }),
    cookieFlags: option({
      scope: 'inherited',
      merge: maps => Object.assign({}, ...maps),
      type: map(
        ({ z }) => z.string().regex(/^(?:\*|[\w.-]{1,100})$/, "must be a cookie's name, or *"),
        FLAGS_OF_COOKIE,
        { entriesMax: 16 },
      ),
      flag: '--cookie-flags <line...>',
      help: '"NAME: secure,httponly,samesite=lax" for a cookie of the backends; *: for all',
      description: 'Attributes for the cookies of the backends, by name; *: for all.',
      fault: (cookies, location) => contradiction(cookies) || needsHttp(location),
      form: { label: 'Flags of cookies', placeholder: 'session_id: secure, samesite=lax' },
      example: { session_id: ['httponly', 'samesite=lax'], '*': ['secure'] },
    }),
  },
} satisfies OptionGroup
