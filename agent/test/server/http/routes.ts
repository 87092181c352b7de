/** The route table and the OpenAPI document, without a server. */
import { z } from 'zod'
import { Acl, NO_ACL } from '../../../src/access/tokens/acl.ts'
import { VERSION } from '../../../src/lib/os/package-files.ts'
import { mountFeatures } from '../../../src/main/features.ts'
import { openApi } from '../../../src/server/http/openapi.ts'
import { routeTable } from '../../../src/server/http/target.ts'

/** Options of a server on which every feature is off that can be. */
export const BARE = mountFeatures({ tokens: new Acl({ ...NO_ACL, isOpen: true }) })
export const TABLE = routeTable(BARE.features.flatMap(({ routes }) => routes))
export const { all: ROUTES, parse: parseTarget } = TABLE

export const OPEN_API: object = openApi({ ...BARE, routes: TABLE, version: VERSION })

type Schema = Parameters<typeof z.fromJSONSchema>[0]

/** A schema of the document, which may refer to its components. */
export function schemaOf(schema: Schema): z.ZodType {
  const { schemas: $defs } = (OPEN_API as { components: { schemas: object } }).components
  // JSON Schema reads patterns with the flag `u`, and zod without it.
  const whole = JSON.stringify({ $defs, ...(schema as object) }).replaceAll(
    String.raw`\\p{Cc}\\p{Cs}`,
    String.raw`\\x00-\\x1f\\x7f-\\x9f`,
  )
  return z.fromJSONSchema(JSON.parse(whole.replaceAll('#/components/schemas/', '#/$defs/')))
}
