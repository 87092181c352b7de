/**
 * Defines the rule kind `maintenance` (`raft-nginx maintenance set shop.example`), which makes all
 * gateways respond with 503 for one host name, or for all (`*`). The rules are compiled into these
 * rows of nginx's shared memory, which njs/src/rules/handlers/maintenance.ts reads:
 *
 *     maintenance                 `*` if all hosts are closed, or else `hosts`
 *     maintenance shop.example    {"retryAfter":60,"except":["/health"]}
 */

import { z } from 'zod'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import type { MaintenanceRow } from '../../../types/njs-types.ts'
import type { Trigger } from '../../model/rules/compiled.ts'
import {
  COMMON_FIELDS,
  LINE,
  parsedBy,
  type RuleKind,
  wholeCompiler,
} from '../../model/rules/kind.ts'
import { SITE_VARIABLE, siteOfOwnRule } from '../../model/sites/own-rules.ts'
import { parseHost } from '../pattern.ts'

const schema = z.strictObject({
  ...COMMON_FIELDS,
  retryAfter: z.int().min(1).max(604_800).default(60).describe('seconds, for Retry-After'),
  except: z
    .array(LINE.max(200).regex(/^\/[^*?]*\*?$/, 'must be a path such as /health or /status/*'))
    .max(32)
    .default([])
    .describe('paths that stay open'),
})

export const MAINTENANCE: RuleKind<z.output<typeof schema>> = {
  name: 'maintenance',
  id: parsedBy(text => (text === '*' ? text : parseHost(text))).describe('a host name, or *'),
  schema: schema.meta({
    id: 'MaintenanceRule',
    description: 'Closes a host name with status 503.',
  }),
  // njs applies maintenance after headers and bans, which have a lower `order`. `variable` names
  // the nginx variable that runs this kind's handler alone.
  step: { order: 30, statuses: [503], variable: 'raft_do_close' },
  // A token with the scope `site:NAME` may close that host. Every token may read the rule for all
  // hosts (`isShared`).
  scope: { kind: 'site', names: id => (id === '*' ? [] : [id]), isShared: id => id === '*' },
  summary: ({ except }) =>
    `closed with 503${except.length > 0 ? `, except ${except.join(' ')}` : ''}`,
  // A search for a host name also finds the rule for all hosts.
  covering(text) {
    const host = parsedOrNull(() => parseHost(text))
    return host?.includes('.') ? id => id === '*' || id === host : null
  },
  // In nginx's static configuration, each rule has a trigger: the condition under which a request
  // runs the njs handler.
  native: ({ rules }) => ({ triggers: [...rules.keys()].map(triggerOf) }),
  compiler: () =>
    // There are few such rules, so each change rebuilds all rows.
    wholeCompiler(rules => {
      const rows = new Map([['maintenance', rules.has('*') ? '*' : 'hosts']])
      for (const [host, { retryAfter, except, dryRun }] of rules) {
        rows.set(
          `maintenance ${host}`,
          JSON.stringify({ retryAfter, except, dryRun } satisfies MaintenanceRow),
        )
      }
      return rows
    }),
}

/**
 * Describes the requests for which nginx must run the njs handler. Most rules apply to a host name.
 * A site's own maintenance option also becomes a rule, and that rule applies to all requests of the
 * site.
 */
function triggerOf(id: string): Trigger {
  const site = siteOfOwnRule(id)
  // The trigger holds if the nginx variable that names the request's site has this value.
  if (site !== null) return { fields: [[SITE_VARIABLE, site]] }
  return id === '*' ? {} : { host: id }
}
