import type { Schemas } from '../schemas.ts'
import { type OptionGroup, option } from './option.ts'
import type { ValueType } from './value-types.ts'

export const VISITOR_HINT = 'ip, key, account, all, header:NAME, cookie:NAME or query:NAME'

type Limit = {
  rate: string
  burst?: number | undefined
  by?: string | undefined
  path?: string | undefined
}

const LIMIT_LIST: ValueType<Limit[]> = {
  kind: 'list',
  input: 'rows',
  schema: ({ z, LIMIT_FIELDS, PATH }: Schemas) =>
    z
      .array(
        z.strictObject({
          rate: LIMIT_FIELDS.rate.describe('Such as 100/s or 10/m, over all gateways.'),
          burst: LIMIT_FIELDS.burst
            .optional()
            .describe(
              'Further requests at once. Default: so that the whole number of the rate may come at once.',
            ),
          by: LIMIT_FIELDS.by.optional().describe('As for a rate limit. Default: ip.'),
          path: PATH.optional(),
        }),
      )
      .max(16),
  read: given => given,
}

export const LIMITS = {
  title: 'Rate limits',
  options: {
    limits: option({
      scope: 'site',
      type: LIMIT_LIST,
      // One limit takes several flags, and its path is that of `--path`.
      flag: null,
      help: 'rate limits of the site or of a path, counted over all gateways',
      otherFlags: [
        [
          '--limit <rate>',
          'limit each address to a rate such as 100/s or 10/m, counted over all gateways; repeatable',
        ],
        [
          '--burst <count>',
          "extra requests allowed at once (default: the rate's whole number may come at once)",
        ],
        ['--by <field>', 'count by ip, all, header:NAME, cookie:NAME or query:NAME (default: ip)'],
        ['--no-limit', 'remove the limits'],
      ],
      // Variables may hold what a site must not read.
      admin: limits =>
        limits.flatMap(({ by }) => (by?.startsWith('var:') ? `a limit by ${by}` : [])),
      form: {
        label: 'Limit',
        hint: 'They count over all gateways.',
        row: {
          noun: 'limit',
          sections: [
            {
              fields: [
                {
                  path: 'rate',
                  label: 'Rate',
                  placeholder: '100/s',
                  isRequired: true,
                  isHalf: true,
                },
                { path: 'burst', label: 'Burst', input: 'number', isHalf: true },
                { path: 'path', label: 'Only this path', placeholder: '/login', isHalf: true },
                {
                  path: 'by',
                  label: 'Count by',
                  placeholder: 'ip',
                  hint: VISITOR_HINT,
                  isHalf: true,
                },
              ],
            },
          ],
        },
      },
      example: [{ rate: '100/s' }, { rate: '5/m', burst: 2, by: 'all', path: '/login' }],
    }),
  },
} satisfies OptionGroup
