/** Trusted proxies become lines of nginx's realip module, so they cannot be dynamic: a change needs a reload. */
import { hash } from 'node:crypto'
import { z } from 'zod'
import { type RuleKind, wholeCompiler } from '../../model/rules/kind.ts'
import { proxyFindings } from './audit.ts'
import { nativeProxies } from './native.ts'
import { PROXY_ID, PROXY_PROTOCOL, type ProxyRule, proxySchema, schemeOf } from './schema.ts'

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
  newParts: () => [{ since: '1.2', what: 'the setting of trusted proxies' }],
  summary(rule) {
    const { from, header, hostHeader, portHeader } = rule
    const more = from.length > NETWORKS_SHOWN ? ` and ${from.length - NETWORKS_SHOWN} more` : ''
    return [
      `${from.slice(0, NETWORKS_SHOWN).join(' ')}${more}: address from ${header}`,
      `scheme ${schemeOf(rule).includes('-') ? 'from ' : ''}${schemeOf(rule)}`,
      ...(hostHeader ? [`host from ${hostHeader}`] : []),
      ...(portHeader ? [`port from ${portHeader}`] : []),
    ].join(', ')
  },
  fault({ dryRun, expires, header, scheme }) {
    if (dryRun || expires) return 'trusted proxies can neither be count-only nor expire'
    const lacksPort = scheme === 'port' && header !== PROXY_PROTOCOL
    return lacksPort ? `the scheme "port" needs the header ${PROXY_PROTOCOL}` : null
  },
  // No script reads the row. It gives the kind its version.
  compiler: () =>
    wholeCompiler(rules => {
      const rule = { ...rules.get(PROXY_ID), reason: undefined, applied: undefined }
      return new Map([['proxy#', hash('sha256', JSON.stringify(rule))]])
    }),
  native: ({ rules, surroundings }) => nativeProxies(rules.get(PROXY_ID), surroundings.realIp),
  audit: (nginx, rules) => proxyFindings(nginx, rules.get(PROXY_ID)),
}
