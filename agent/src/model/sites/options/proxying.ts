import { type OptionGroup, option } from './option.ts'
import { DURATION, SIZE, SWITCH } from './value-types.ts'

export const PROXYING = {
  title: 'Sizes, timeouts and compression',
  options: {
    bodySize: option({
      scope: 'inherited',
      since: '1.2',
      type: SIZE,
      flag: '--body-size <size>',
      help: 'largest body of a request; 0: any',
      default: '100m',
      form: { label: 'Largest body of a request', placeholder: '20m', isHalf: true },
      example: '20m',
    }),
    timeout: option({
      scope: 'inherited',
      since: '1.2',
      type: DURATION,
      flag: '--server-timeout <duration>',
      help: 'how long a server may be silent',
      default: '1h',
      form: { label: 'A server may be silent for', placeholder: '90s', isHalf: true },
      example: '90s',
    }),
    connectTimeout: option({
      scope: 'inherited',
      since: '1.2',
      type: DURATION,
      flag: '--connect-timeout <duration>',
      help: 'how long a connection may take',
      default: '2s',
      form: { label: 'Timeout of connecting', placeholder: '2s', isHalf: true },
      example: '5s',
    }),
    compress: option({
      scope: 'inherited',
      since: '1.2',
      type: SWITCH,
      flag: '--compress [on|off]',
      help: 'compress text with gzip',
      default: 'on',
      form: { label: 'Compression', isHalf: true },
      example: false,
    }),
    bufferRequests: option({
      scope: 'inherited',
      since: '1.3',
      type: SWITCH,
      flag: '--buffer-requests [on|off]',
      help: 'read the whole body before asking a backend; off: pass it on as it comes, never to disk',
      default: 'on',
      form: { label: 'Buffer requests', isHalf: true },
      example: false,
    }),
  },
} satisfies OptionGroup
