/**
 * A generation of 1.2.0 has its sites only as text. After an upgrade they must stay until the compiler can render them anew,
 * which it cannot while nginx refuses the operator's configuration. So this finds their slots again.
 */
import { type PrintedGateway, VARIABLES_SIZE } from '../../compiler/output/gateway-config.ts'
import type { Printed } from '../../compiler/output/print.ts'

/** 1.2.0 had the contents of a slot in the rest of such a line. */
const SLOT_LINE = /^( *)(?:set \$rn_site (\S+);.*|set \$raft_pool (\S+);.* # direct)$/

export function readReleasedSites(text: string): PrintedGateway {
  const http = text.split('\n').flatMap((line): Printed => {
    const [, indent = '', site, pool] = SLOT_LINE.exec(line) ?? []
    if (site) return [`${indent}set $rn_site ${site};\n`, { key: `site ${site}`, indent }]
    if (pool) return [`${indent}set $raft_pool ${pool};\n`]
    return [`${line}\n`]
  })
  return { http, servers: [], sizesVariables: text.includes(`\n${VARIABLES_SIZE.name} `) }
}

/** The lines of rules.conf that a site of 1.3.0 lacks without its slot `checks NAME`. */
const CHECKS = [
  'if (-f $raft_marker) { set $raft_weight 0; }',
  'set $raft_headers $raft_do_all$raft_cell;',
]

/** The sites in a generation of 1.3.0 apply the rules as the operator's servers do, until they are rendered anew. */
export function withReleasedChecks(gateway: PrintedGateway): PrintedGateway {
  if (gateway.shared !== undefined) return gateway
  const servers = gateway.servers.map(({ text, certificates }) => ({
    certificates,
    text: text.map(part =>
      typeof part !== 'string' && part.key.startsWith('checks ')
        ? CHECKS.map(line => `${part.indent}${line}\n`).join('')
        : part,
    ),
  }))
  return { ...gateway, servers }
}
