/** The JSON of `/v1/sites`, for the agent, the command line, the client and the page. */

import { z } from 'zod'
import type { Json } from '../../../lib/pure/json-type.ts'
import { reasonCode } from '../../../types/gateways/condition-schema.ts'
import { finding } from '../../../types/rules/guard-schema.ts'
import { accountBinding, siteCertificate } from './certificate.ts'
import { type SiteSpec, siteSpec } from './site.ts'

export const SITES_PATH = '/v1/sites'

const count = z.int().min(0)
const texts = z.array(z.string())

const server = z.strictObject({
  name: z.string().describe('As its pool lists it.'),
  address: z.string(),
  state: z.string().describe('up, drain or down'),
  healthy: z.boolean().nullable().describe('null: it is not checked, or not yet.'),
  detail: z.string().describe('Result of the check; may be empty.'),
})

const pool = z.strictObject({
  name: z.string(),
  isOwn: z.boolean().describe('The spec names its backends, and it goes with the site.'),
  paths: texts.describe('Those that go to it. / is the site itself.'),
  servers: z.array(server),
})

const lackingGateway = z.strictObject({
  node: z.string(),
  state: z
    .enum(['waiting', 'partial', 'refused', 'down'])
    .describe(
      'waiting: for a reload. partial, refused: it leaves a part out, or the site. down: its agent or its nginx.',
    ),
  detail: z.string().describe('Cause and remedy.'),
  reason: reasonCode.optional(),
  isEdge: z.literal(true).optional(),
  others: count.optional().describe('So many further edges are like this one, and not listed.'),
})

const siteStatus = z
  .strictObject({
    name: z.string(),
    names: texts.describe('The name and the aliases.'),
    summary: z.string().describe('Where its requests go, in one line.'),
    index: count.describe('Log index of the last change of the site or of its own pools.'),
    state: z
      .enum(['live', 'pending', 'degraded', 'down', 'maintenance', 'off'])
      .describe('pending: a change or a certificate is on its way. degraded: some parts fail.'),
    problems: texts.describe('Why it is pending, degraded or down.'),
    pools: z.array(pool),
    usesStore: z
      .literal(true)
      .optional()
      .describe("A backend or access service is the store's own port, so its tokens apply."),
    machines: texts.optional().describe('The deployed state machines that it names, if any.'),
    certificate: siteCertificate,
    gateways: z.strictObject({
      serving: count.describe('Gateways that serve the site as it is stored.'),
      lacking: z.array(lackingGateway).describe('The others.'),
      hasEdges: z.literal(true).optional().describe('Missing in a cluster without edges.'),
      group: z.string().optional().describe('Only the gateways of this group are counted.'),
    }),
  })
  .meta({ id: 'SiteStatus' })

export const siteList = z
  .strictObject({
    sites: z.array(siteStatus).describe('Sorted by name.'),
    total: count.describe('Sites that match the query, on all pages.'),
  })
  .meta({ id: 'SiteList' })

/** Readers who may not change the site get HIDDEN in place of secrets, which `siteSpec` refuses. */
const shownSpec: z.ZodType<SiteSpec> = z
  .record(z.string(), z.unknown())
  .describe('A SiteSpec. Password hashes are shown only to those who may change the site.')

export const siteInfo = siteStatus
  .extend({
    spec: shownSpec,
    mayChange: z.boolean(),
    nginx: z.string().optional().describe('With ?nginx=1: a configuration to take over.'),
  })
  .meta({ id: 'SiteInfo' })

const options = {
  index: count.optional().describe('The index that the site must have; 0: none exists.'),
  preview: z.boolean().optional().describe('Check and report, but write nothing.'),
  wait: z
    .boolean()
    .optional()
    .describe('Default: true, respond when the gateways have the change, or after 5 s.'),
}

export const siteRemoval = z.strictObject({
  ...options,
  keep: z.boolean().optional().describe('Its own pools stay, for a server of your own.'),
})

export const sitePut = z.strictObject({
  spec: siteSpec.meta({ id: 'SiteSpec' }),
  ...options,
  binding: accountBinding.optional().describe('For an ACME CA that demands one. It is not stored.'),
  force: z
    .boolean()
    .optional()
    .describe(
      'The same as ?force=true. It also replaces working backends by some that do not answer.',
    ),
})

export const siteChanged = z
  .strictObject({
    name: z.string(),
    result: z.enum(['added', 'changed', 'unchanged', 'removed']),
    changes: texts.describe('One line for each field that differs.'),
    warnings: texts.describe('The findings as sentences.'),
    findings: z.array(finding).optional(),
    change: count
      .optional()
      .describe('Its number in the history. Undoing it also restores the pools and canaries.'),
    before: shownSpec.nullable().describe('The spec as it was.'),
    site: siteInfo.nullable().describe('null after a removal. In a preview: as it would be.'),
    lacking: z.array(lackingGateway).describe('Gateways that do not have the change yet.'),
    hasEdges: z.literal(true).optional().describe('Missing in a cluster without edges.'),
    rollout: count
      .optional()
      .describe('The change is staged, and goes out with this rollout. `site` is as it will be.'),
  })
  .meta({ id: 'SiteChanged' })

export type SiteStatus = Json<typeof siteStatus>
export type SiteList = Json<typeof siteList>
export type SiteInfo = Omit<Json<typeof siteInfo>, 'spec'> & { readonly spec: SiteSpec }
export type SiteChanged = Omit<Json<typeof siteChanged>, 'before' | 'site'> & {
  readonly before: SiteSpec | null
  readonly site: SiteInfo | null
}
export type SitePut = z.output<typeof sitePut>
export type SiteRemoval = z.output<typeof siteRemoval>
export type LackingGateway = Json<typeof lackingGateway>
