import { type OptionGroup, option } from './option.ts'
import { integer, orOff, SIZE } from './value-types.ts'

export const DEFAULT_SHARES = { connections: 33, disk: 90 } as const

const WHOLE = integer(({ z }) => z.int().min(1).max(100))
/** Also reads `50%`. */
const PERCENT = orOff({
  ...WHOLE,
  read: given => WHOLE.read(String(given).replace(/(?<=\d)%$/, '')),
})

/** A larger share comes at the cost of other sites, so only an administrator sets one. */
export const SHARES = {
  title: 'Share of a gateway',
  options: {
    connectionShare: option({
      scope: 'site',
      type: PERCENT,
      flag: '--connection-share <percent>',
      help: 'of the requests that a gateway processes at a time; further ones get 503',
      default: `${DEFAULT_SHARES.connections} if nginx's limits are raised; 100 for the only site`,
      negation: 'do not count the requests of this site',
      admin: share => `the connection share ${share || 'off'}`,
      form: { label: 'Percent of the connections', placeholder: '33', isHalf: true },
      example: 25,
    }),
    diskShare: option({
      scope: 'site',
      type: PERCENT,
      flag: '--disk-share <percent>',
      help: "of a gateway's free disk space, for buffered uploads and responses",
      default: `${DEFAULT_SHARES.disk}, applied only when space is short`,
      negation: 'do not limit the temporary files of this site',
      admin: share => `the disk share ${share || 'off'}`,
      form: { label: 'Percent of the free disk', placeholder: '90', isHalf: true },
      example: 10,
    }),
    cacheSize: option({
      scope: 'site',
      type: SIZE,
      flag: '--cache-size <size>',
      help: "disk space of this site's cache on each gateway",
      default: 'an equal part of the setting sites.cache_mb',
      fault: size => !/[mg]$/.test(size) && 'must be a size such as 200m or 5g',
      admin: size => `the cache size ${size}`,
      form: { label: 'Size of the cache', placeholder: '5g', isHalf: true },
      example: '5g',
      exampleWith: { cache: true },
    }),
  },
} satisfies OptionGroup
