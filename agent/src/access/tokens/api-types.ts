/**
 * Defines the request and response bodies of `/v1/cluster/acl`, the routes that manage access
 * tokens. A token's `accessor` is its public id, its `rules` give access to keys by prefix, and
 * `allow` lists its scopes: what it may change besides keys, such as `pool:shop` or
 * `site:shop.example`. While tokens are off, operators need none.
 */
import { z } from 'zod'
import { parseDuration } from '../../lib/pure/duration.ts'
import type { Json } from '../../lib/pure/json-type.ts'
import { ROLES, tokenFields } from './token.ts'

const TTL_MS_MIN = 1_000
/** The longest lifetime is ten years. */
const TTL_MS_MAX = 3650 * 24 * 3_600_000

export const ttl = z.string().refine(text => {
  const ms = parseDuration(text)
  return ms !== null && ms >= TTL_MS_MIN && ms <= TTL_MS_MAX
}, 'a duration like 30m or 24h')

/** The body of `PUT /v1/cluster/acl`. */
export const aclSwitchBody = z.strictObject({ enabled: z.boolean() })
/** The body of `POST /v1/cluster/acl/tokens`. */
export const newTokenBody = tokenFields.extend({ ttl: ttl.optional() })
/** The body of `PUT /v1/cluster/acl/tokens/<accessor>`. Fields that are missing keep their value. */
export const tokenChangeBody = z.strictObject({
  name: tokenFields.shape.name.unwrap().optional(),
  role: tokenFields.shape.role.unwrap().optional(),
  rules: tokenFields.shape.rules.unwrap().optional(),
  allow: tokenFields.shape.allow,
  ttl: ttl.optional(),
})

export const tokenSchema = z
  .strictObject({
    accessor: z.string(),
    name: z.string(),
    role: z.enum(ROLES),
    rules: tokenFields.shape.rules.unwrap(),
    allow: tokenFields.shape.allow,
    expires: z.string().nullable(),
    expired: z.boolean(),
    createIndex: z.int(),
    modifyIndex: z.int(),
  })
  .meta({ id: 'Token' })

/** The response that says whether tokens are on, and how many there are. */
export const switchStatusSchema = z.strictObject({
  enabled: z.boolean().describe('Whether operators need a token too.'),
  bootstrapped: z.boolean().describe('Whether the first token was ever created.'),
  tokens: z.int().min(0),
})

export const createdToken = tokenSchema
  .extend({
    secret: z.string().describe('Shown only once: the cluster stores its SHA-256.'),
  })
  .meta({ id: 'CreatedToken' })

export const tokenList = z.strictObject({ tokens: z.array(tokenSchema) })

export type NewToken = z.infer<typeof newTokenBody>
export type TokenChange = z.infer<typeof tokenChangeBody>
export type TokenJson = Json<typeof tokenSchema>
export type CreatedToken = Json<typeof createdToken>
export type SwitchJson = Json<typeof switchStatusSchema>
export type TokenList = Json<typeof tokenList>
