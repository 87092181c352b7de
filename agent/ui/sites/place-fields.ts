/** The fields that a site and each of its paths have: where requests go, who gets in, and how they are handled. */
import { type FieldSpec, type Section, type Values, valueAt } from '../forms/fields.ts'
import { BALANCE_HINT } from '../pools/forms.ts'
import { REDIRECT_STATUSES } from '../rules/kind-forms.ts'

export const TARGETS = [
  ['to', 'Servers'],
  ['pool', 'An existing pool'],
  ['redirect', 'A redirect'],
  ['directory', 'A directory'],
] as const

const goesTo =
  (...targets: readonly string[]) =>
  ({ target }: Values): boolean =>
    targets.includes(String(target))

const hasServers = goesTo('to', 'registered')
const isProxied = goesTo('to', 'registered', 'pool')
const speaksTls = ({ target, protocol, to }: Values): boolean =>
  isProxied({ target }) &&
  [protocol, to].flat().some(text => /^(?:https|grpcs)(?:$|:\/)/.test(String(text)))
const asksService = (values: Values): boolean => valueAt(values, 'access.service.url') !== undefined

/** @param without what it means to have no target */
export function target(without: string): FieldSpec[] {
  return [
    {
      path: 'target',
      label: 'Requests go to',
      input: 'choice',
      options: [...TARGETS, ['registered', 'Servers that register themselves'], ['none', without]],
      isLocal: true,
      isHalf: true,
    },
    {
      path: 'to',
      label: 'Servers',
      input: 'words',
      placeholder: '10.0.0.8:80 10.0.0.9:80',
      hint: 'HOST:PORT or a URL; *3 gives a weight.',
      isRequired: true,
      when: goesTo('to'),
    },
    { path: 'pool', label: 'Pool', isRequired: true, when: goesTo('pool') },
    {
      path: 'redirect',
      label: 'Redirect to',
      placeholder: 'https://shop.example',
      isRequired: true,
      isHalf: true,
      when: goesTo('redirect'),
    },
    {
      path: 'status',
      label: 'Status',
      input: 'choice',
      options: REDIRECT_STATUSES,
      isHalf: true,
      when: goesTo('redirect'),
    },
    {
      path: 'keepPath',
      label: 'Append the rest of the path',
      input: 'check',
      when: goesTo('redirect'),
    },
    {
      path: 'directory',
      label: 'Directory',
      placeholder: '/var/www/shop',
      hint: 'On each gateway.',
      isRequired: true,
      isHalf: true,
      when: goesTo('directory'),
    },
    {
      path: 'fallback',
      label: 'File for unknown paths',
      placeholder: '/index.html',
      isHalf: true,
      when: goesTo('directory'),
    },
  ]
}

export const SERVERS: Section = {
  title: 'Health check, balancing and protocol',
  fields: [
    {
      path: 'check',
      label: 'Health check',
      input: 'switch',
      placeholder: '/health',
      hint: 'A path, tcp or off. Default: a connection every 5 s.',
      when: hasServers,
    },
    {
      path: 'balance',
      label: 'Balance',
      placeholder: 'round-robin',
      hint: BALANCE_HINT,
      when: hasServers,
    },
    { path: 'backup', label: 'Backup servers', input: 'words', isHalf: true, when: hasServers },
    { path: 'slowStart', label: 'Slow start', placeholder: '30s', isHalf: true, when: hasServers },
    {
      path: 'protocol',
      label: 'Protocol of the servers',
      input: 'choice',
      options: [
        [undefined, 'HTTP'],
        ['https', 'HTTPS'],
        ['grpc', 'gRPC'],
        ['grpcs', 'gRPC with TLS'],
      ],
      isHalf: true,
      when: isProxied,
    },
    { path: 'serverTls.name', label: 'Name in their certificates', isHalf: true, when: speaksTls },
    {
      path: 'serverTls.ca',
      label: 'Their root certificates',
      input: 'area',
      hint: "PEM. Default: the host's.",
      when: speaksTls,
    },
    {
      path: 'serverTls.verify',
      label: 'Their certificates',
      input: 'choice',
      options: [
        [undefined, 'Verify'],
        [false, 'Do not verify'],
      ],
      isHalf: true,
      when: speaksTls,
    },
  ],
}

export function access(when: (values: Values) => boolean): FieldSpec[] {
  const ofService = (values: Values): boolean => when(values) && asksService(values)
  return [
    {
      path: 'access.allow',
      label: 'Only these addresses',
      input: 'words',
      placeholder: '10.0.0.0/8',
      isHalf: true,
      when,
    },
    { path: 'access.deny', label: 'Not these addresses', input: 'words', isHalf: true, when },
    {
      path: 'access.passwords',
      label: 'New users',
      input: 'pairs',
      placeholder: 'NAME: PASSWORD',
      hint: 'Basic authentication, one a line. Only a hash is stored.',
      when,
    },
    {
      path: 'access.users',
      label: 'Users with a hash',
      input: 'pairs',
      hint: 'Lines of a htpasswd file. Delete a line to remove its user.',
      when,
    },
    {
      path: 'access.service.url',
      label: 'Ask this service',
      placeholder: 'http://10.0.0.5:9091/verify',
      hint: 'It answers 2xx to let a request in, else 401 or 403.',
      when,
    },
    { path: 'access.service.signIn', label: 'Page for signing in', isHalf: true, when: ofService },
    {
      path: 'access.service.headers',
      label: 'Headers to pass to the servers',
      input: 'words',
      placeholder: 'Remote-User',
      isHalf: true,
      when: ofService,
    },
  ]
}

export const REQUESTS: readonly Section[] = [
  {
    title: 'Headers',
    fields: [
      {
        path: 'headers',
        label: 'Headers of responses',
        input: 'pairs',
        placeholder: 'X-Frame-Options: DENY',
        hint: 'One a line. An empty value removes the header.',
      },
      { path: 'requestHeaders', label: 'Headers for the servers', input: 'pairs' },
    ],
  },
  {
    title: 'Cache, sizes and timeouts',
    fields: [
      {
        path: 'cache',
        label: 'Cache',
        input: 'switch',
        hint: 'on: as the servers allow. A time such as 10m: also that long where they say nothing. Or off.',
      },
      {
        path: 'credentialHeaders',
        label: 'Further credential headers',
        input: 'words',
        placeholder: 'X-Customer-Key',
        hint: 'Responses to requests with one of these are cached only if they are public.',
      },
      {
        path: 'cacheShared',
        label: 'Visitors with cookies or credentials',
        input: 'choice',
        options: [
          [undefined, 'Default'],
          [false, 'Share only public responses'],
          [true, 'Share the whole cache'],
        ],
        isHalf: true,
      },
      {
        path: 'serveScripts',
        label: 'Script source in a directory',
        input: 'choice',
        options: [
          [undefined, 'Default'],
          [false, 'Hide'],
          [true, 'Serve'],
        ],
        isHalf: true,
      },
      {
        path: 'compress',
        label: 'Compression',
        input: 'choice',
        options: [
          [undefined, 'Default'],
          [true, 'On'],
          [false, 'Off'],
        ],
        isHalf: true,
      },
      { path: 'bodySize', label: 'Largest body of a request', placeholder: '20m', isHalf: true },
      { path: 'timeout', label: 'A server may be silent for', placeholder: '90s', isHalf: true },
      { path: 'connectTimeout', label: 'Timeout of connecting', placeholder: '2s', isHalf: true },
    ],
  },
]

export const PATH: readonly Section[] = [
  {
    fields: [
      { path: 'path', label: 'Path', placeholder: '/api', isRequired: true, isHalf: true },
      ...target("Where the site's requests go"),
      { path: 'exact', label: 'Only this very path', input: 'check', isHalf: true },
      { path: 'strip', label: 'Strip the path', input: 'check', isHalf: true },
    ],
  },
  SERVERS,
  {
    title: 'Access',
    fields: [
      {
        path: 'isOpen',
        label: 'Let everybody in, whatever the site demands',
        input: 'check',
        isLocal: true,
      },
      ...access(({ isOpen }) => !isOpen),
    ],
  },
  ...REQUESTS,
]
