import { type OptionGroup, option } from './option.ts'
import { PATH, SWITCH, scalar } from './value-types.ts'

export const FILES = {
  title: 'Files',
  options: {
    directory: option({
      scope: 'target',
      since: '1.2',
      target: 'A directory',
      type: scalar(({ LINE }) =>
        LINE.max(500).startsWith('/', 'must be a full path, such as /var/www/shop'),
      ),
      flag: '--directory <path>',
      help: 'serve the files of this directory, which each gateway must have',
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
      since: '1.2',
      targets: ['directory'],
      type: PATH,
      flag: '--fallback <path>',
      help: 'the file of the directory for paths without one, such as /index.html',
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
      since: '1.3',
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
  },
} satisfies OptionGroup
