import { type OptionGroup, option } from './option.ts'
import { integer, SWITCH, scalar } from './value-types.ts'

export const REDIRECT_STATUSES = [
  [301, '301 Moved permanently'],
  [302, '302 Found'],
  [303, '303 See other'],
  [307, '307 Temporary, keeps the method'],
  [308, '308 Permanent, keeps the method'],
] as const

export const REDIRECTS = {
  title: 'Redirects',
  options: {
    redirect: option({
      scope: 'target',
      target: 'A redirect',
      type: scalar(
        ({ LINE }) => LINE.min(1).max(2000),
        text => (/^[\w-]+(?:\.[\w-]+)+(?:[/:]|$)/.test(text) ? `https://${text}` : text),
      ),
      flag: '--redirect <url>',
      help: 'redirect to this URL or path',
      fault: url =>
        !/^(?:\/|https?:\/\/[^\s/])\S*$/.test(url) &&
        'must begin with https://, http:// or /, and have no space',
      form: { label: 'Redirect to', placeholder: 'https://shop.example', isHalf: true },
      example: 'https://other.example',
    }),
    status: option({
      scope: 'target',
      targets: ['redirect'],
      type: integer(({ z }) => z.literal(REDIRECT_STATUSES.map(([status]) => status))),
      flag: '--status <code>',
      help: 'the status of the redirect',
      default: '301',
      form: {
        label: 'Status',
        input: 'choice',
        options: REDIRECT_STATUSES,
        isHalf: true,
        isMain: true,
      },
      example: 302,
    }),
    keepPath: option({
      scope: 'target',
      targets: ['redirect'],
      type: SWITCH,
      flag: '--keep-path [on|off]',
      help: 'append the rest of the path to the redirect',
      form: { label: 'Append the rest of the path', isMain: true },
      example: true,
    }),
  },
} satisfies OptionGroup
