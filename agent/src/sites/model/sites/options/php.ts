import { HIDDEN } from '../secrets.ts'
import { SERVER } from './backends.ts'
import { DIRECTORY } from './files.ts'
import { type Fields, type OptionGroup, option } from './option.ts'
import { list, map, orOff, scalar } from './value-types.ts'

/** One `*` for each name, so that no path makes the expression backtrack far. */
const NAME = String.raw`(?!\.)[\w.~@+=-]*(?:\*[\w.~@+=-]*)?`
const FOLDERS = String.raw`(?:/(?![^/]*\.php/)(?=[^/])${NAME})*`
const SCRIPT_PATTERN = new RegExp(String.raw`^${FOLDERS}/(?:\*\*|${NAME}\.php)$`)
const FRONT_CONTROLLER = new RegExp(
  String.raw`^(?![^?]*\*)${FOLDERS}/${NAME}\.php(?:\?(?:[!%-~]|\$[1-9])+)?$`,
)

const PHP_SITE = { directory: '/var/www/blog', php: ['10.0.0.8:9000'] }

function runsPhp({ php, protocol }: Fields): boolean {
  return php !== undefined || protocol === 'fastcgi'
}

function takesParams(location: Fields): boolean {
  const { protocol, to } = location
  return runsPhp(location) || [protocol, to].flat().some(text => /^uwsgi(?:$|:\/)/i.test(`${text}`))
}

function withoutPhp(location: Fields): string | false {
  return !runsPhp(location) && 'has no effect without php, or the protocol fastcgi'
}

/** `php` becomes the site's own pool, with the protocol `fastcgi`. `sites/site/rights.ts` reserves all that for administrators. */
export const PHP = {
  title: 'PHP and uwsgi',
  options: {
    php: option({
      scope: 'target',
      targets: ['directory'],
      isStored: false,
      type: list(SERVER, { max: ({ BACKENDS_MAX }) => BACKENDS_MAX, emptyWord: 'none' }),
      flag: '--php <backend...>',
      help: "php-fpm for the directory's scripts: unix:/PATH or HOST:PORT, each optionally with *WEIGHT",
      clears: () => ['pool', 'protocol'],
      form: {
        label: 'PHP backends',
        placeholder: 'unix:/run/php/php-fpm.sock',
        hint: 'Addresses of php-fpm. Without one, no script runs.',
        isMain: true,
      },
      example: ['unix:/run/php/php-fpm.sock'],
    }),
    scripts: option({
      scope: 'target',
      targets: ['php', 'pool'],
      type: list(
        scalar(({ LINE }) =>
          LINE.max(100).regex(
            SCRIPT_PATTERN,
            'must be a path such as /index.php, /ocs/v*.php or /admin/**',
          ),
        ),
        { max: 32, ifEmpty: 'must name a script, such as /index.php' },
      ),
      flag: '--scripts <path...>',
      help: 'the scripts of the directory that may run; * is a part of a name, and /** all below a folder',
      default: '/*.php /wp-admin/**',
      fault: (_, location) => withoutPhp(location),
      form: { label: 'Scripts that may run', placeholder: '/*.php /wp-admin/**', when: runsPhp },
      example: ['/index.php', '/admin/**'],
      exampleWith: PHP_SITE,
    }),
    frontController: option({
      scope: 'inherited',
      type: orOff(
        scalar(({ LINE }) =>
          LINE.max(200).regex(FRONT_CONTROLLER, 'must be a script such as /index.php, or off'),
        ),
      ),
      flag: '--front-controller <script>',
      help: 'the PHP script that gets the requests for which no file exists, optionally with a query',
      default: '/index.php',
      negation: 'respond to them with 404',
      form: {
        label: 'Front controller',
        placeholder: '/index.php',
        hint: 'With PHP, it gets the requests for which no file exists. Or off.',
        isHalf: true,
      },
      example: '/app.php',
      exampleWith: PHP_SITE,
    }),
    phpRoot: option({
      scope: 'target',
      targets: ['php', 'pool'],
      type: DIRECTORY,
      flag: '--php-root <path>',
      help: 'the directory as php-fpm sees it, such as in a container',
      default: 'the directory, with its links resolved',
      fault: (_, location) => withoutPhp(location),
      form: {
        label: 'The directory for php-fpm',
        placeholder: '/var/www/html',
        isHalf: true,
        when: runsPhp,
      },
      example: '/var/www/html',
      exampleWith: PHP_SITE,
    }),
    params: option({
      scope: 'target',
      targets: ['php', 'to', 'pool'],
      type: map(
        ({ z }) =>
          z
            .string()
            .regex(
              /^[A-Za-z_][\w.]{0,49}$/,
              'must be a name such as APP_ENV, of at most 50 characters',
            ),
        scalar(({ z }) =>
          z
            .string()
            .max(1_000)
            .regex(/^(?:\n|[^\p{Cc}\p{Cs}])*$/u, 'must not contain control characters')
            .refine(
              text => text !== HIDDEN,
              'is only a placeholder for a secret; give the real value',
            ),
        ),
        { entriesMax: 32 },
      ),
      flag: '--param <line...>',
      help: '"NAME=VALUE", a further FastCGI or uwsgi parameter; "NAME=" removes a standard one',
      description: 'Further FastCGI or uwsgi parameters; empty removes a standard one.',
      fault: (_, location) =>
        !takesParams(location) && 'has no effect without php, or the protocol fastcgi or uwsgi',
      // PHP_VALUE and UWSGI_FILE make a backend run any code.
      admin: (params, digest) =>
        `the parameters ${Object.keys(params).join(', ')} (${digest(JSON.stringify(params))})`,
      form: {
        label: 'Parameters',
        input: 'texts',
        placeholder: 'APP_ENV: production',
        hint: 'One a line. Repeat the name for a value with several lines.',
        when: takesParams,
      },
      example: { APP_ENV: 'production', PHP_VALUE: 'memory_limit=512M\nmax_input_vars=5000' },
      exampleWith: PHP_SITE,
    }),
  },
} satisfies OptionGroup
