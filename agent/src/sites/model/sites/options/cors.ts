import { type Fields, type OptionGroup, objectOption, option, valueAt } from './option.ts'
import { DURATION, HEADER_NAME, list, METHOD, SWITCH, scalar } from './value-types.ts'

export const CORS_METHODS: readonly string[] = ['GET', 'HEAD', 'POST', 'PUT', 'PATCH', 'DELETE']
export const CORS_MAX_AGE = '10m'

const ORIGIN_PATTERN =
  /^(?:\*|[a-z][a-z0-9+.-]{0,31}:\/\/(?:(?:\*\.)?[a-z0-9_-]+(?:\.[a-z0-9_-]+)*|\[[0-9a-f:]+\])(?::\d{1,5})?)$/

/** Reads it as browsers send it: in lower case, without a final slash and without the usual port. */
const ORIGIN = scalar(
  ({ z }) =>
    z
      .string()
      .max(200)
      .regex(
        ORIGIN_PATTERN,
        'must be an origin such as https://app.example, https://*.app.example or *',
      ),
  text =>
    text
      .toLowerCase()
      .replace(/\/$/, '')
      .replace(/^(http:.*):80$|^(https:.*):443$/, '$1$2'),
)

function hasOrigins(values: Fields): boolean {
  return valueAt(values, 'cors.origins') !== undefined
}

function mistakeOf({ origins, credentials }: Fields, { headers = {} }: Fields): string | false {
  const all = origins as readonly string[]
  if (all.includes('*') && credentials)
    return 'the origin * cannot be combined with credentials, since any page could then read private data: name the origins'
  if (all.includes('*') && all.length > 1)
    return 'the origin * already covers all origins: give either * or a list of origins'
  const own = Object.keys(headers as Fields).find(name => /^access-control-/i.test(name))
  return (
    all.length > 0 &&
    own !== undefined &&
    `replaces the header ${own}: remove that header from the site`
  )
}

export const CORS = {
  title: 'CORS',
  options: {
    cors: objectOption({
      scope: 'inherited',
      description: "Which other origins' pages may read responses. nginx answers preflights.",
      fault: mistakeOf,
      fields: {
        origins: option({
          isRequired: true,
          type: list(ORIGIN, { max: 64, emptyWord: 'none' }),
          flag: '--cors-origin <origin...>',
          help: 'pages of these origins may read responses; *: all; none: a path leaves CORS to its backends',
          description: '*: all. Empty: a path leaves CORS to its backends.',
          form: { label: 'Allowed origins', placeholder: 'https://app.example' },
          example: ['https://app.example', 'https://*.app.example'],
        }),
        methods: option({
          type: list(METHOD, { max: 32 }),
          flag: '--cors-method <method...>',
          help: 'methods that they may use; browsers always allow GET, HEAD and POST',
          default: CORS_METHODS.join(' '),
          form: { label: 'Allowed methods', isHalf: true, when: hasOrigins },
          example: ['GET', 'PUT'],
        }),
        headers: option({
          type: list(HEADER_NAME, { max: 64 }),
          flag: '--cors-header <name...>',
          help: 'request headers that they may send',
          default: 'any',
          form: { label: 'Allowed request headers', isHalf: true, when: hasOrigins },
          example: ['Authorization', 'Content-Type'],
        }),
        exposeHeaders: option({
          type: list(HEADER_NAME, { max: 64 }),
          flag: '--cors-expose <name...>',
          help: 'further response headers that they may read',
          form: { label: 'Exposed response headers', isHalf: true, when: hasOrigins },
          example: ['ETag', 'X-Request-Id'],
        }),
        credentials: option({
          type: SWITCH,
          flag: '--cors-credentials [on|off]',
          help: "they may send the visitor's cookies and password",
          form: { label: 'Allow credentials', isHalf: true, when: hasOrigins },
          example: true,
        }),
        maxAge: option({
          type: DURATION,
          flag: '--cors-max-age <duration>',
          help: 'how long a browser may keep the response to a preflight',
          default: CORS_MAX_AGE,
          form: { label: 'Keep a preflight for', isHalf: true, when: hasOrigins },
          example: '2h',
        }),
      },
    }),
  },
} satisfies OptionGroup
