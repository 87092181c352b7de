/** The form of each kind of rule. Those of pools and canaries are in pools/forms.ts. */
import { VISITOR_HINT } from '../../src/sites/model/sites/options/limits.ts'
import { REDIRECT_STATUSES } from '../../src/sites/model/sites/options/redirects.ts'
import { type FieldSpec, pairLines } from '../forms/fields.ts'
import type { KindForm } from './rule-draft.ts'

const ID = { path: 'id', isLocal: true, isRequired: true } as const

const PATTERN: FieldSpec = {
  ...ID,
  label: 'Pattern',
  placeholder: 'shop.example/docs/*',
  hint: '/path, /prefix* or ~regex, optionally after a host name.',
}

const ORDERED: readonly FieldSpec[] = [
  { path: 'ignoreCase', label: 'Ignore case', input: 'check', flag: '--ignore-case' },
  { path: 'first', label: 'Try before all others', input: 'check', flag: '--first', isLocal: true },
]

function addressList(kind: string, about: string): KindForm {
  return {
    kind,
    about,
    words: `${kind} add`,
    id: { ...ID, label: 'Address or network', placeholder: '203.0.113.0/24' },
    fields: [
      {
        path: 'everyone',
        label: 'Yes, I mean every address',
        input: 'check',
        flag: '--everyone',
        when: ({ id }) => String(id).endsWith('/0'),
      },
    ],
  }
}

const INTERNAL = /^(?:(?:10|127|192\.168|172\.(?:1[6-9]|2\d|3[01]))\.|::1$|f[cd][\da-f]{2}:)/i

export const DENY_FORM: KindForm = {
  ...addressList('deny', 'Refuses addresses with 403, on all sites.'),
  warning: ({ id }) =>
    INTERNAL.test(String(id))
      ? "This address is internal. If it is a load balancer's, every visitor is refused."
      : null,
}

export const PURGE_FORM: KindForm = {
  kind: 'purge',
  about: "Makes every gateway's cache fetch pages again.",
  words: 'purge',
  id: {
    ...PATTERN,
    label: 'Pages',
    placeholder: 'shop.example/img/*',
    hint: 'A host name, a pattern, tag:NAME, or /* for all.',
  },
  fields: [],
}

export const RULE_FORMS: readonly KindForm[] = [
  DENY_FORM,
  addressList('allow', 'Exempts addresses from the deny list, from limits and from maintenance.'),
  {
    kind: 'limit',
    about: 'Answers 429 to requests beyond a rate, counted over all gateways.',
    words: 'limit set',
    id: { ...ID, label: 'Name', placeholder: 'login' },
    fields: [
      {
        path: 'rate',
        label: 'Rate',
        placeholder: '10/m',
        hint: 'Requests per s, m, h or d.',
        flag: '--rate',
        isRequired: true,
        isHalf: true,
      },
      {
        path: 'burst',
        label: 'Burst',
        input: 'number',
        placeholder: '0',
        hint: 'Extra requests allowed at once.',
        flag: '--burst',
        isHalf: true,
      },
      { path: 'by', label: 'Count by', placeholder: 'ip', hint: VISITOR_HINT, flag: '--by' },
      {
        path: 'match',
        label: 'Only requests with',
        input: 'lines',
        placeholder: 'host:shop.example\npath:/login',
        hint: 'One a line: host:, path:, method:, or header:, cookie: or query: with NAME=VALUE. Without host:, all sites share the limit.',
        flag: '--match',
      },
      {
        path: 'headers',
        label: 'Send the RateLimit fields with every response',
        input: 'check',
        flag: '--headers',
      },
    ],
  },
  {
    kind: 'redirect',
    about: 'Sends visitors to another URL. The first redirect that matches wins.',
    words: 'redirect set',
    id: PATTERN,
    operands: ({ to = 'TARGET' }) => ({ to: [String(to)] }),
    fields: [
      {
        path: 'to',
        label: 'Target',
        placeholder: 'https://docs.example/$1',
        hint: 'A path or URL; $1 to $9 are captures.',
        isRequired: true,
      },
      {
        path: 'status',
        label: 'Status',
        input: 'choice',
        options: REDIRECT_STATUSES,
        flag: '--status',
      },
      { path: 'dropQuery', label: 'Drop the query', input: 'check', flag: '--drop-query' },
      ...ORDERED,
    ],
  },
  {
    kind: 'header',
    about: 'Adds headers to responses.',
    words: 'header set',
    id: PATTERN,
    operands: ({ headers }) => ({ headers: pairLines(headers ?? { NAME: 'VALUE' }) }),
    fields: [
      {
        path: 'headers',
        label: 'Headers',
        input: 'pairs',
        placeholder: 'X-Robots-Tag: noindex',
        hint: 'One a line.',
        isRequired: true,
      },
      ...ORDERED,
    ],
  },
  {
    kind: 'maintenance',
    about: 'Closes a host name with 503, for all but the addresses on the allow list.',
    words: 'maintenance set',
    id: { ...ID, label: 'Host name', placeholder: 'shop.example', hint: '* closes all.' },
    options: ({ except = [], retryAfter }) => ({
      // The option takes a list with commas.
      ...(!(except as string[]).join('').includes(',') && {
        except: String(except) ? ['--except', String(except)] : [],
      }),
      retryAfter: retryAfter === undefined ? [] : ['--retry-after', `${retryAfter}s`],
    }),
    fields: [
      { path: 'except', label: 'Paths that stay open', input: 'lines', placeholder: '/health' },
      { path: 'retryAfter', label: 'Retry after, in seconds', input: 'number', placeholder: '60' },
    ],
  },
  PURGE_FORM,
  {
    kind: 'proxy',
    about: "Names the load balancers or the CDN that are trusted to report the visitor's address.",
    words: 'proxy set',
    id: 'trusted',
    isLasting: true,
    operands: ({ from = ['NETWORK'] }) => ({ from: from as string[] }),
    fields: [
      {
        path: 'from',
        label: 'Addresses and networks of the proxies',
        input: 'lines',
        placeholder: '10.0.0.0/24',
        isRequired: true,
      },
      {
        path: 'header',
        label: "Header with the visitor's address",
        placeholder: 'X-Forwarded-For',
        hint: 'Or proxy_protocol.',
        flag: '--header',
        isHalf: true,
      },
      {
        path: 'scheme',
        label: 'Scheme',
        placeholder: 'X-Forwarded-Proto',
        hint: 'A header, http, https or own.',
        flag: '--scheme',
        isHalf: true,
      },
      { path: 'hostHeader', label: 'Header with the host', flag: '--host-header', isHalf: true },
      { path: 'portHeader', label: 'Header with the port', flag: '--port-header', isHalf: true },
    ],
  },
]
