/**
 * The gate by which a plain site applies the fleet's rules, in place of rules.conf. All sites include the same file. A site adds
 * only the lookups of those rules that name it.
 *
 * `$raft_hits` tells the scripts and the agent that the traffic log counts what nginx does by itself.
 */
import { COMPILED_LINK, ONE_LIMIT, type SiteNeeds } from '../../model/rules/compiled.ts'
import { SITE_VARIABLE } from '../../model/sites/own-rules.ts'
import {
  BLANK_LINE,
  comment,
  directive,
  entry,
  ifBlock,
  include,
  jsVar,
  location,
  map,
  type Statement,
  type Statements,
  set,
  VOLATILE,
  when,
} from '../output/directives.ts'
import { verbatim } from '../output/values.ts'

export const GATE_FILE = 'fleet-rules.conf'
/** njs/src/certificates/rows.ts has this name too. */
const LOCATION = 'raft-gate'

export const GATE: Statements = [
  comment(
    'The rules of the fleet, for every site: bans, limits, redirects, maintenance. They need no reload.',
    'This file also answers our ACME challenges. gate.conf defines its variables.',
  ),
  set(SITE_VARIABLE, '$server_name'),
  comment('The agent counts the hits of pools from the traffic log.'),
  set('raft_hits', 'pool'),
  include(`${COMPILED_LINK}/server*.conf`),
  BLANK_LINE,
  comment(
    'The agent signals by a directory. nginx looks for it once a second. Locations that open files turn this cache off.',
  ),
  directive('open_file_cache', 'max=4'),
  directive('open_file_cache_valid', '1s'),
  directive('open_file_cache_errors', 'on'),
  comment(
    'The directory goes when a rule changes. From then until the next reload, scripts read the rules and pools from shared memory.',
  ),
  ifBlock(['-d', '$raft_current'], [set('raft_weight', 0), set('rn_changed', '')]),
  BLANK_LINE,
  ifBlock(
    ['$raft_gate'],
    [set('raft_path', '$uri'), directive('rewrite', '^', '$raft_gate', 'last')],
  ),
  BLANK_LINE,
  comment(
    'Responds as a rule has decided, or to a challenge, and otherwise with 404. No URL leads here: the name has no slash.',
  ),
  location({ exact: LOCATION }, [
    directive('internal'),
    comment('Logs and error pages get the path back.'),
    directive('rewrite', '^', '$raft_path', 'break'),
    comment("As with `return`, none of the site's checks comes before the response."),
    directive('allow', 'all'),
    directive('auth_basic', 'off'),
    directive('auth_request', 'off'),
    directive('mirror', 'off'),
    directive('limit_req', 'zone=raft_no_rate'),
    directive('limit_conn', 'raft_no_conn', 1),
    directive('client_max_body_size', 0),
    directive('js_content', 'raft_site.more.variables.answer'),
  ]),
]

/** @param directory of the markers for current workers; null: there are none */
export function gateMarker(directory: string | null): Statements {
  return [
    comment(`The directory that ${GATE_FILE} looks for.`),
    jsVar('raft_current', verbatim(directory ? `${directory}/$pid` : '')),
  ]
}

/** @param look of the rules that may concern any site */
export function gateVariables(look: string): Statements {
  return [
    comment(
      `The variables of ${GATE_FILE}. A site puts the kinds of rule that name it into $raft_concerns.`,
    ),
    jsVar('raft_concerns'),
    jsVar('raft_hits'),
    jsVar('raft_path', '$uri'),
    comment(
      'While the configuration is current (weight 0), a script runs only for a request that some rule may concern.',
      '$raft_do_all applies all rules, and $rn_or is its short form for a single limit.',
      'Reading this variable applies the rules, which may put a status into $raft_verdict. Its value is empty.',
      'nginx remembers it, so error pages and subrequests do not apply the rules again.',
    ),
    map(verbatim(`$raft_weight${look}$raft_concerns`), 'raft_apply', [
      entry('0', ''),
      entry(`0${ONE_LIMIT}`, '$rn_or'),
      entry('default', '$raft_do_all'),
    ]),
    comment(
      'A challenge of ours goes to the gate. Any other keeps its path, because a backend may order certificates too.',
    ),
    directive('js_set', '$raft_our_acme', 'raft_site.more.rare.tls.route'),
    map('$uri', 'raft_acme', [
      VOLATILE,
      entry(String.raw`~^/\.well-known/acme-challenge/[\w-]{1,128}\z`, '$raft_our_acme'),
    ]),
    comment('Where the request goes at once. It is empty for most.'),
    map('$raft_apply$raft_verdict', 'raft_gate', [
      VOLATILE,
      entry('', '$raft_acme'),
      entry('default', LOCATION),
    ]),
  ]
}

/** The lines of one site. @param needs of each kind of rule */
export function gateOfSite(needs: readonly SiteNeeds[]): Statements {
  const look = needs.map(each => each.look ?? '').join('')
  return [
    ...when<Statement>(
      look !== '',
      comment('These rules may concern this site, beside those for all sites.'),
      set(SITE_VARIABLE, '$server_name'),
      set('raft_concerns', verbatim(look)),
    ),
    include(`${COMPILED_LINK}/${GATE_FILE}`),
    ...needs.flatMap(({ directives = [] }) => directives),
  ]
}
