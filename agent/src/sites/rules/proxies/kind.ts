/**
 * Defines the rule kind `proxy`: the load balancers and CDNs that all gateways trust to report a
 * visitor's address (`raft-nginx proxy set`). The fleet has at most one such rule. It becomes lines
 * of nginx's realip module (native.ts), so a change is active only after a reload.
 */

import { hash } from 'node:crypto'
import { z } from 'zod'
import { firstLines } from '../../../lib/pure/format.ts'
import { type RuleKind, wholeCompiler } from '../../model/rules/kind.ts'
import { proxyFindings } from './audit.ts'
import { nativeProxies } from './native.ts'
import { PROXY_ID, PROXY_PROTOCOL, type ProxyRule, proxySchema, schemeSourceOf } from './schema.ts'

const NETWORKS_SHOWN = 4

export const PROXY: RuleKind<ProxyRule> = {
  name: 'proxy',
  id: z.literal(PROXY_ID, `must be "${PROXY_ID}": the fleet has only one list of trusted proxies`),
  schema: proxySchema.meta({
    id: 'ProxyRule',
    description:
      "Load balancers or a CDN that are trusted to report the visitor's address. A change is active after a reload.",
  }),
  needsReload: true,
  summary(rule) {
    const { from, header, hostHeader, portHeader } = rule
    return [
      `${firstLines(from, NETWORKS_SHOWN).join(' ')}: address from ${header}`,
      // A value with a dash is the name of a header, such as X-Forwarded-Proto.
      `scheme ${schemeSourceOf(rule).includes('-') ? 'from ' : ''}${schemeSourceOf(rule)}`,
      ...(hostHeader ? [`host from ${hostHeader}`] : []),
      ...(portHeader ? [`port from ${portHeader}`] : []),
    ].join(', ')
  },
  // `fault` returns why the rule is invalid, or null. `dryRun` marks a count-only rule, and the
  // scheme `port` derives http or https from the port that the PROXY protocol reports.
  fault({ dryRun, expires, header, scheme }) {
    if (dryRun || expires) return 'trusted proxies can neither be count-only nor expire'
    const lacksPort = scheme === 'port' && header !== PROXY_PROTOCOL
    return lacksPort ? `the scheme "port" needs the header ${PROXY_PROTOCOL}` : null
  },
  // The rule is compiled into one row, which no script reads. The row exists because the version of
  // a rule kind is a digest of the kind's rows. With the row, each change of the setting gives a
  // new version, which makes the gateways reload.
  compiler: () =>
    wholeCompiler(rules => {
      // The operator's note (`reason`) and the file that owns the rule (`applied`) are left out of
      // the hash, because changing them needs no reload.
      const rule = { ...rules.get(PROXY_ID), reason: undefined, applied: undefined }
      return new Map([['proxy#', hash('sha256', JSON.stringify(rule))]])
    }),
  // `native` renders the static configuration, given the operator's own realip lines. `audit` finds
  // mistakes in the operator's configuration.
  native: ({ rules, surroundings }) => nativeProxies(rules.get(PROXY_ID), surroundings),
  audit: (nginx, rules) => proxyFindings(nginx, rules.get(PROXY_ID)),
}
