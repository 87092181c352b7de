import { type OptionGroup, objectOption, option } from './option.ts'
import { integer, list, METHOD, map, PATH, SWITCH, scalar } from './value-types.ts'

/** nginx closes the connection for these, or takes them for errors of its own. */
const RESERVED = [408, 444, 494, 495, 496, 497, 498, 499]
/** A site's locations hand requests to each other by it. */
const HANDOVER = 418
const WITHOUT_BODY: readonly unknown[] = [204, 205]

function isError(status: number): boolean {
  return status >= 400 && status <= 599 && !RESERVED.includes(status)
}

/** The limits keep the expression for all of them within nginx's 4 kB for a word. */
const USER_AGENTS = list(
  scalar(({ z }) =>
    z
      .string()
      .regex(
        /^\w[\w ./:;()+-]{1,39}$/,
        'must be a part of a User-Agent such as ExampleBot: 2 to 40 letters, digits, spaces and . / : ; ( ) + -',
      ),
  ),
  { max: 32, emptyWord: 'none', hasSpaces: true },
)

const ERROR_PAGES = map(({ z }) => z.string().max(20), PATH, { entriesMax: 16 })

export const ROUTING = {
  title: 'Routing and error pages',
  options: {
    respond: objectOption({
      scope: 'target',
      fault: ({ status, body }) =>
        WITHOUT_BODY.includes(status) && body !== undefined && `the status ${status} has no body`,
      fields: {
        status: option({
          target: 'A fixed response',
          isRequired: true,
          type: integer(({ z }) =>
            z
              .int()
              .refine(
                status => (status >= 200 && status <= 299) || isError(status),
                'must be 200 to 299 or 400 to 599, except 408, 444 and 494 to 499; for 3xx, use redirect',
              ),
          ),
          flag: '--respond <status>',
          help: 'respond with this status',
          form: { label: 'Status', placeholder: '403', isHalf: true },
          example: 403,
        }),
        body: option({
          type: {
            ...scalar(({ z }) =>
              z
                .string()
                .min(1)
                .max(8192)
                .regex(/^[^\0]*$/, 'must have no zero byte'),
            ),
            input: 'area',
          },
          flag: '--body <text>',
          help: 'the body of that response',
          default: 'the error page, or none',
          form: { label: 'Body', isMain: true },
          example: 'Not here',
        }),
        type: option({
          type: scalar(({ LINE }) =>
            LINE.max(200).regex(
              /^[\w.+-]+\/[\w.+-]+(?:; ?[\w-]+=[\w.+-]+)*$/,
              'must be a media type such as application/json',
            ),
          ),
          flag: '--content-type <type>',
          help: 'the media type of that body',
          default: 'text/plain; charset=utf-8',
          form: { label: 'Media type', placeholder: 'text/plain', isHalf: true, isMain: true },
          example: 'application/json',
          exampleWith: { respond: { body: '{}' } },
        }),
      },
    }),
    rewrite: option({
      scope: 'path',
      target: 'Another path of the site',
      type: scalar(({ LINE }) =>
        LINE.max(200)
          .regex(
            /^\/(?:[^*?#%$]|\$[1-9])*$/,
            'must be a path such as /new/$1, without * ? # % and with $ only in $1 to $9',
          )
          .refine(path => !/\/\/|\/\.\.?(?:\/|$)/.test(path), 'must have no //, /./ and /../'),
      ),
      flag: '--rewrite <path>',
      help: "serve this path instead; $1 is the pattern's first group, or the rest of the path",
      form: { label: 'Rewrite to', placeholder: '/new/$1', isHalf: true },
      example: '/new/$1',
    }),
    ignoreCase: option({
      scope: 'path',
      type: SWITCH,
      flag: '--ignore-case [on|off]',
      help: 'after --suffix or --pattern: ignore case',
      description: 'The suffixes or the pattern ignore case.',
      form: { label: 'Suffixes and pattern ignore case', isHalf: true },
      example: true,
      exampleWith: { suffixes: ['.js'], compress: false },
    }),
    internal: option({
      scope: 'path',
      type: SWITCH,
      flag: '--internal [on|off]',
      help: 'only X-Accel-Redirect, rewrites and error pages reach this path and those below it',
      form: { label: 'Only for X-Accel-Redirect, rewrites and error pages', isHalf: true },
      example: true,
    }),
    methods: option({
      scope: 'inherited',
      type: list(METHOD, { max: 24, ifEmpty: 'needs a method' }),
      flag: '--methods <method...>',
      help: 'respond with 405 to all other methods; GET includes HEAD',
      default: 'all',
      form: { label: 'Allowed methods', placeholder: 'GET POST', isHalf: true },
      example: ['GET', 'POST'],
    }),
    denyUserAgents: option({
      scope: 'inherited',
      type: USER_AGENTS,
      flag: '--deny-user-agent <text...>',
      help: 'respond with 403 if User-Agent contains one of these texts, in any case; "none" ends that for a path',
      description: 'Requests get 403 if their User-Agent contains one of these texts, in any case.',
      form: { label: 'Refused user agents', placeholder: 'ExampleBot', isHalf: true },
      example: ['ExampleBot', 'Old client/1.2'],
    }),
    errorPages: option({
      scope: 'inherited',
      type: ERROR_PAGES,
      flag: '--error-page <status=path...>',
      help: 'send this path of the site as the page for that status, such as 404=/404.html',
      description: 'By status: the path of the site that is sent as its page.',
      merge: pages => Object.assign({}, ...pages),
      fault(pages) {
        const wrong = Object.keys(pages).find(
          key => !/^\d{3}$/.test(key) || !isError(Number(key)) || Number(key) === HANDOVER,
        )
        return (
          wrong !== undefined &&
          `"${wrong}" must be a status from 400 to 599, except 408, 418, 444 and 494 to 499`
        )
      },
      form: { label: 'Error pages', placeholder: '404: /404.html' },
      example: { 404: '/404.html' },
    }),
    interceptErrors: option({
      scope: 'inherited',
      type: SWITCH,
      flag: '--intercept-errors [on|off]',
      help: "the error pages also replace the backends' own error responses",
      default: 'off',
      form: { label: "Error pages replace the backends' own", isHalf: true },
      example: true,
      exampleWith: { errorPages: { 404: '/404.html' } },
    }),
  },
} satisfies OptionGroup
