/** Whether, until when and where a site is served. */
import { ALL_GATEWAYS } from '../../../../types/rules/groups.ts'
import { type OptionGroup, objectOption, option } from './option.ts'
import { HTML, list, PATH, SWITCH, scalar } from './value-types.ts'

export const LIFECYCLE = {
  title: 'Maintenance and note',
  heading: 'For the whole site',
  options: {
    maintenance: objectOption({
      scope: 'site',
      fields: {
        on: option({
          isRequired: true,
          type: SWITCH,
          flag: '--maintenance [on|off]',
          help: 'answer 503',
          form: { label: 'Closed for maintenance, with status 503' },
          example: true,
        }),
        page: option({
          type: HTML,
          flag: '--maintenance-page <file>',
          help: 'its HTML: a file, or the text itself',
          description: 'HTML, sent with status 503.',
          form: { label: 'Maintenance page', hint: 'HTML.' },
          example: '<p>Back soon</p>',
        }),
        except: option({
          type: list(PATH, { max: 32, hasSpaces: true }),
          flag: '--maintenance-except <path...>',
          help: 'paths that stay open',
          form: { label: 'Paths that stay open', placeholder: '/health' },
          example: ['/health', '/status'],
        }),
      },
    }),
    off: option({
      scope: 'site',
      type: SWITCH,
      flag: '--off',
      help: 'keep the site, but do not serve it',
      otherFlags: [['--on', 'serve it again']],
      form: { label: 'Off: kept, but not served' },
      example: true,
    }),
    expires: option({
      scope: 'site',
      type: scalar(({ COMMON_FIELDS }) => COMMON_FIELDS.expires.unwrap()),
      flag: '--until <time>',
      help: 'remove the site at this time, as ISO 8601',
      otherFlags: [['--for <duration>', 'remove it after this time, such as 2h or 7d']],
      form: { label: 'Ends at', hint: 'ISO 8601, such as 2030-01-31T12:00:00Z. Empty: never.' },
      example: '2999-01-31T12:00:00Z',
    }),
    reason: option({
      scope: 'site',
      type: scalar(({ COMMON_FIELDS }) => COMMON_FIELDS.reason.unwrap()),
      flag: '--reason <text>',
      help: 'a note for operators',
      form: { label: 'Note', hint: 'For operators; visitors never see it.' },
      example: 'until the move',
    }),
  },
} satisfies OptionGroup

export const GATEWAYS = {
  title: 'Gateways',
  heading: LIFECYCLE.heading,
  options: {
    group: option({
      scope: 'site',
      type: scalar(({ COMMON_FIELDS }) => COMMON_FIELDS.group.unwrap()),
      flag: '--group <name>',
      help: 'only the gateways of this group serve it; "all": every gateway again',
      description: 'Only the gateways of this group serve it.',
      unsetBy: [ALL_GATEWAYS],
      form: {
        label: 'Only on the gateways of this group',
        hint: 'The view Fleet lists the groups. Empty: all gateways.',
      },
      example: 'europe',
    }),
  },
} satisfies OptionGroup
