import { isHiddenScript } from '../scripts.ts'
import { type OptionGroup, option } from './option.ts'
import { list, PATH, SWITCH, scalar } from './value-types.ts'

const EXTENSION = scalar(
  ({ z }) => z.string().regex(/^[A-Za-z0-9]{1,16}$/, 'must be letters and digits, such as html'),
  text => text.replace(/^\./, ''),
)

export const DIRECTORY = scalar(({ LINE }) =>
  LINE.max(500).startsWith('/', 'must be a full path, such as /var/www/shop'),
)

export const FILES = {
  title: 'Files',
  options: {
    directory: option({
      scope: 'target',
      target: 'A directory',
      type: DIRECTORY,
      flag: '--directory <path>',
      help: 'serve the files of this directory, which each gateway must have; together with --to or --pool, those get all other requests',
      fault: directory => /\/\.\.?(?:\/|$)/.test(directory) && 'must have no . or .. in it',
      admin: directory => `the directory ${directory}`,
      form: {
        label: 'Directory',
        placeholder: '/var/www/shop',
        hint: 'On each gateway.',
        isHalf: true,
      },
      example: '/var/www/shop',
    }),
    fallback: option({
      scope: 'target',
      targets: ['directory'],
      type: PATH,
      flag: '--fallback <path>',
      fault: (_, { to, pool }) =>
        (to ?? pool) !== undefined &&
        'has no effect, because requests for which no file exists go to the backends',
      help: 'the file to serve for paths that have no file, such as /index.html',
      form: {
        label: 'File for unknown paths',
        placeholder: '/index.html',
        isHalf: true,
        isMain: true,
      },
      example: '/index.html',
    }),
    serveScripts: option({
      scope: 'inherited',
      type: SWITCH,
      flag: '--serve-scripts [on|off]',
      help: 'a directory also serves the source of scripts, such as .php files',
      default: 'off',
      form: {
        label: 'Script source in a directory',
        options: [
          [undefined, 'Default'],
          [false, 'Hide'],
          [true, 'Serve'],
        ],
        isHalf: true,
      },
      example: true,
      exampleWith: { directory: '/var/www/shop' },
    }),
    extensions: option({
      scope: 'inherited',
      type: list(EXTENSION, { max: 4, emptyWord: 'none' }),
      flag: '--extensions <extension...>',
      help: 'with html, /about finds about.html; "none" ends that for a path',
      description: 'With html, /about finds about.html.',
      fault(extensions) {
        const script = extensions.find(each => isHiddenScript(`/a.${each}`, {}))
        return script !== undefined && `${script} is the extension of scripts`
      },
      form: { label: 'Extensions to try', placeholder: 'html', isHalf: true },
      example: ['html'],
      exampleWith: { directory: '/var/www/shop' },
    }),
    listing: option({
      scope: 'inherited',
      type: SWITCH,
      flag: '--listing [on|off]',
      help: 'a folder without index.html shows the names of its files',
      default: 'off',
      form: { label: 'List folders', isHalf: true },
      example: true,
      exampleWith: { directory: '/var/www/shop' },
    }),
    precompressed: option({
      scope: 'inherited',
      type: SWITCH,
      flag: '--precompressed [on|off]',
      help: 'send app.js.gz for app.js, if it exists and the visitor accepts gzip',
      default: 'off',
      form: { label: 'Precompressed files', isHalf: true },
      example: true,
      exampleWith: { directory: '/var/www/shop' },
    }),
    followLinks: option({
      scope: 'inherited',
      type: SWITCH,
      flag: '--follow-links [on|off]',
      help: 'also follow symbolic links whose target has another owner, such as a link to uploads',
      default: 'off',
      form: { label: 'Follow links of any owner', isHalf: true },
      example: true,
      exampleWith: { directory: '/var/www/shop' },
    }),
  },
} satisfies OptionGroup
