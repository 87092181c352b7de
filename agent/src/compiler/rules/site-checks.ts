/**
 * What the server of a site has in place of rules.conf: one look for the marker, and the lookups of those rules that may concern
 * this site. Without the marker, or if a lookup finds something, the request goes on as in any other server.
 *
 * A site takes no sample. `$raft_hits` tells the scripts and the agent that the traffic log counts what nginx does by itself.
 */
import { LIMIT_MARK, type SiteNeeds } from '../../model/rules/compiled.ts'
import {
  comment,
  entry,
  ifBlock,
  jsVar,
  map,
  type Statements,
  set,
  when,
} from '../output/directives.ts'
import { verbatim } from '../output/values.ts'

/** @param marker the file that exists while the worker's generation is current; empty: there is none */
export function siteCheckVariables(marker: string): Statements {
  return [
    jsVar('raft_current', verbatim(marker)),
    jsVar('raft_hits'),
    jsVar('raft_concerns'),
    // nginx remembers it, so error pages and subrequests do not apply the rules again.
    map('$raft_weight$raft_concerns', 'raft_apply', [
      entry('0', ''),
      entry(`0${LIMIT_MARK}`, '$rn_or'),
      entry('default', '$raft_do_all'),
    ]),
  ]
}

/** @param needs of each kind of rule */
export function siteChecks(needs: readonly SiteNeeds[]): Statements {
  const look = needs.map(each => each.look ?? '').join('')
  return [
    comment(
      'While this file exists, the configuration is current. Otherwise $raft_apply runs a script.',
    ),
    ifBlock(['-f', '$raft_current'], [set('raft_weight', 0)]),
    set('raft_hits', 'pool'),
    ...when(look !== '', set('raft_concerns', verbatim(look))),
    set('raft_result', '$raft_apply'),
    ...needs.flatMap(({ directives = [] }) => directives),
  ]
}
