/**
 * The two sets of defaults. They differ only where one behaviour cannot serve the users of both releases:
 *
 *                                                       1.3             1.4
 *     ciphers (render/tls.ts)                           nginx's         Mozilla's, and one with CBC
 *     responses of PHP and uwsgi (locations.ts)         not buffered    buffered
 *     two options that set one thing (overrides.ts)     inherited wins  innermost wins
 *     a PUT that no PHP script gets (render/php.ts)     405             as a GET: 404 or a redirect
 *     headers of a 502 (render/error-pages.ts)          the site's      the path's
 *     X-Cache on streams (render/locations.ts)          missing         sent
 *
 * A stored site has the field `defaults` only for 1.4, because a site in the format of 1.3.0 lacks it. A spec shows the
 * field only for 1.3, because a new site gets 1.4. A write without the field leaves a site's defaults as they are.
 */
import { type OptionGroup, option } from './option.ts'
import { isStream } from './streams.ts'
import { choice } from './value-types.ts'

export type Defaults = '1.3' | '1.4'

export const DEFAULTS = {
  title: 'Defaults',
  heading: 'For the whole site',
  options: {
    defaults: option({
      scope: 'site',
      isStored: false,
      type: choice<Defaults>('1.3', '1.4'),
      flag: '--defaults <release>',
      help: "1.3: nginx's ciphers, unbuffered PHP and uwsgi, and inherited headers win over a path's. A stored site keeps its value",
      default: '1.4',
      form: {
        label: 'Defaults of the release',
        hint: "1.3 has nginx's ciphers, does not buffer PHP and uwsgi, and lets inherited headers win over a path's.",
        options: [
          ['1.4', '1.4'],
          ['1.3', '1.3'],
        ],
        when: values => !isStream(values),
      },
      example: '1.3',
    }),
  },
} satisfies OptionGroup

/** @param site as it is stored */
export function defaultsOf(site: { readonly defaults?: Defaults | undefined }): Defaults {
  return site.defaults ?? '1.3'
}

/** Returns the field of a stored site that has these defaults. */
export function storedDefaults(defaults: Defaults): { readonly defaults?: '1.4' } {
  return defaults === '1.4' ? { defaults } : {}
}

/** Returns the field with which a spec shows the defaults of this stored site. */
export function shownDefaults(site: { readonly defaults?: Defaults | undefined }): {
  readonly defaults: '1.3' | undefined
} {
  return { defaults: defaultsOf(site) === '1.3' ? '1.3' : undefined }
}
