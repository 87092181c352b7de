/**
 * Defines the agent's routes for declarative files (`raft-nginx apply` and `export`). The commands
 * mostly use `/v1/rules`. The routes here serve the file's JSON Schema, check the TLS of sites, and
 * let the web page apply and export a file. plan.ts has the overview.
 *
 * In the routes, `needsKeys` requires the key-value state machine, `operatorsOnly` refuses requests
 * that came through a gateway, and `forPage` lets the web page call the route. With `barrier`, the
 * node first applies every acknowledged write.
 */
import { z } from 'zod'
import { inJobThread } from '../../lib/os/job-thread.ts'
import { THROUGH_GATEWAY } from '../../platform/http/operation.ts'
import { refuse } from '../../platform/http/reply.ts'
import { FOR_ADMINS, route } from '../../platform/http/route.ts'
import type { Feature } from '../feature.ts'
import type { RuleFields } from '../model/rules/api-types.ts'
import type { RuleKind } from '../model/rules/kind.ts'
import { exportedFile, TLS_PATH, tlsCheckRequest, tlsFaults } from './api-types.ts'
import type { StoredEntry } from './declared.ts'
import { isTransient } from './export.ts'
import { fileSchema } from './file/json-schema.ts'
import { fileSections } from './file/sections.ts'
import { FILE_ROUTE } from './file-route.ts'
import { checkTls, NO_SITES, type Service } from './service.ts'

/**
 * The maximum number of rules in an export by the API. A worker thread formats the export, and the
 * agent is blocked while it copies the rules to that thread.
 */
const EXPORTED_MAX = 1_500

export type { Service }

export function applyFeature(kinds: readonly RuleKind[]): Feature<Service, Service> {
  let schema: Record<string, unknown> | undefined
  return {
    start: (_agent, needs) => needs,
    routes: [
      FILE_ROUTE,
      route('GET /v1/apply/schema', {
        name: 'apply-schema',
        // The route is open, because text editors fetch the schema and have no token.
        permission: 'open',
        operatorsOnly: true,
        tag: 'cluster',
        summary: 'The JSON Schema of a file for `raft-nginx apply`.',
        reply: { description: 'The schema, in JSON Schema draft 7.', schema: z.looseObject({}) },
        responses: THROUGH_GATEWAY,
        examples: [{ name: 'the schema', status: 200 }],
        handle: () => (schema ??= fileSchema(kinds)),
      }),
      route('GET /v1/export', {
        ...FOR_ADMINS,
        name: 'export',
        needsKeys: true,
        forPage: true,
        barrier: true,
        tag: 'cluster',
        summary: 'All sites, pools and rules as a file for `raft-nginx apply`.',
        reply: { description: 'What `raft-nginx export` prints.', schema: exportedFile },
        responses: {
          ...THROUGH_GATEWAY,
          413: { description: 'There are too many rules; use `raft-nginx export`.' },
        },
        examples: [{ name: 'all', status: 200 }],
        handle: exportAll,
      }),
      route(`POST ${TLS_PATH}`, {
        ...FOR_ADMINS,
        // A token that is limited to certain sites may call this too.
        permission: 'scoped',
        name: 'apply-tls',
        needsKeys: true,
        on: 'leader',
        tag: 'cluster',
        summary:
          'Check that sites can get certificates, and create their ACME accounts. Call this before writing the sites.',
        body: { schema: tlsCheckRequest, large: true },
        reply: { description: 'The sites that cannot get a certificate.', schema: tlsFaults },
        responses: THROUGH_GATEWAY,
        examples: [
          {
            name: 'a preview',
            body: { sites: [{ name: 'shop.example', tls: 'imported' }], preview: true },
            status: 200,
          },
        ],
        handle: checkTls,
      }),
    ],
  }
}

/** Handles `GET /v1/export`. Purges, temporary bans and imported addresses are left out. */
async function exportAll({ rules: book }: Service) {
  if (book === null) return NO_SITES

  const current = await book.current()
  const sections = fileSections(book.kinds)
  const rules: (StoredEntry & { kind: string })[] = []
  let omittedCount = 0
  for (const { kind } of sections.filter(section => section.kind.name !== 'purge')) {
    for (const [id, { rule, index }] of current.stored(kind)) {
      // A transient rule is an imported or temporary address.
      if (isTransient(kind.name, rule as RuleFields)) omittedCount++
      else if (rules.push({ kind: kind.name, id, rule: { ...rule }, index }) > EXPORTED_MAX)
        return refuse(
          413,
          'TOO_LARGE',
          `there are more than ${EXPORTED_MAX} sites, pools and rules; run "raft-nginx export"`,
        )
    }
  }

  const notes =
    omittedCount > 0
      ? [`left out: ${omittedCount} addresses that came from an import or will expire`]
      : []
  return { text: await inJobThread<(all: typeof rules) => string>('exportText', rules), notes }
}
