import { hideValues, SECRET_HEADER } from '../secrets.ts'
import { type OptionGroup, option } from './option.ts'
import { HEADERS } from './value-types.ts'

/** The last value of each name wins, in whichever case it is written. */
export function merged(
  ...lists: readonly (Readonly<Record<string, string>> | undefined)[]
): Record<string, string> {
  const pairs = lists.flatMap(list => Object.entries(list ?? {}))
  return Object.fromEntries(new Map(pairs.map(pair => [pair[0].toLowerCase(), pair])).values())
}

export const HEADER_OPTIONS = {
  title: 'Headers',
  options: {
    headers: option({
      scope: 'inherited',
      since: '1.2',
      merge: lists => merged(...lists),
      type: HEADERS,
      flag: '--header <line...>',
      help: '"NAME: VALUE" for responses; "NAME:" removes that of the servers',
      description: "For responses. They replace the servers'; empty removes.",
      form: {
        label: 'Headers of responses',
        placeholder: 'X-Frame-Options: DENY',
        hint: 'One a line. An empty value removes the header.',
      },
      example: { 'X-Frame-Options': 'DENY', Server: '' },
    }),
    requestHeaders: option({
      scope: 'inherited',
      since: '1.2',
      merge: lists => merged(...lists),
      type: HEADERS,
      flag: '--request-header <line...>',
      help: '"NAME: VALUE" for the requests to the servers; "NAME:" removes the header',
      description: 'For the servers; empty removes.',
      masked: headers => hideValues(headers, SECRET_HEADER),
      form: { label: 'Headers for the servers' },
      example: { 'X-Tenant': 'shop', Cookie: '' },
    }),
  },
} satisfies OptionGroup
