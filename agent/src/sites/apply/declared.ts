/**
 * Converts a stored rule to its declared form: the rule as a user would write it in a file for
 * `raft-nginx apply`. That form has no defaults, and no state that the cluster and its operators
 * keep changing, such as which backend is drained. `export` prints this form. `apply` uses it to
 * compare a stored rule with the file, and to compute a rule's digest.
 *
 * nginx tries some rules, such as redirects, by ascending `order`. A file declares that by the
 * order of its entries, and its rules should move as little as possible relative to other rules. If
 * `a` and `b` are stored with the orders 10 and 20, a file that lists `b`, `new`, `a` gives them
 * 10, 11 and 20.
 */

import { hash } from 'node:crypto'
import type { RulesByKind, StoredEntry } from '../changes/plan/snapshot.ts'
import type { RuleFields } from '../model/rules/api-types.ts'
import { storedSiteToSpec } from '../site/feature.ts'
import type { Section } from './file/sections.ts'
import { asShape, type Shape } from './file/typed.ts'

/** Returns the declared form of a stored rule. A site gets the backends of its own pools inline. */
export function declaredForm(
  section: Section,
  { id, rule }: StoredEntry,
  stored: RulesByKind,
): RuleFields {
  const fields = section.kind.name === 'site' ? storedSiteToSpec(id, rule, stored) : rule
  return declaredFields(section, fields)
}

/** The fields of a site that are printed first, because they matter most to a reader. */
const FIRST_FIELDS = ['aliases', 'to', 'backup', 'check', 'pool', 'redirect', 'directory', 'php']

/**
 * Returns only the fields that a file may have, without defaults. The section describes the rule's
 * kind, and its `shape` is the JSON Schema of these fields.
 */
export function declaredFields({ kind, shape }: Section, rule: RuleFields): RuleFields {
  const { servers, maintenance, ...rest } = withoutDefaults(rule, shape) as RuleFields
  if (kind.name === 'pool') return { servers: (servers as Backend[]).map(backendForm), ...rest }

  // `maintenance.on` is shown only if it is true, and `maintenance` only if it is not empty.
  const { on, ...maintenanceOptions } = (maintenance ?? {}) as { readonly on?: boolean }
  const shownMaintenance = { ...(on && { on }), ...maintenanceOptions }
  const leadingFields = Object.entries(rest).filter(([name]) => FIRST_FIELDS.includes(name))
  return {
    ...Object.fromEntries(leadingFields),
    ...rest,
    ...(Object.keys(shownMaintenance).length > 0 && { maintenance: shownMaintenance }),
  }
}

/** A backend of a pool. */
export interface Backend {
  readonly address: string
  readonly weight?: number
  readonly state?: string
}

/** Returns a backend as `ADDRESS` or `ADDRESS*WEIGHT`, or as an object if it has further fields. */
function backendForm({ address, weight, state, ...rest }: Backend): unknown {
  const word = weight === undefined ? address : `${address}*${weight}`
  return Object.keys(rest).length === 0 ? word : { address: word, ...rest }
}

/**
 * Copies the fields that the JSON Schema `shape` knows, except those that have their default value.
 */
function withoutDefaults(value: unknown, shape: Shape): unknown {
  if (Array.isArray(value))
    return value.map(item => withoutDefaults(item, asShape(shape.items) ?? {}))
  if (typeof value !== 'object' || value === null || shape.properties === undefined) return value
  const given = new Map(Object.entries(value))
  const fields = Object.entries(shape.properties).flatMap(([name, fieldSchema]) => {
    const fieldValue = given.get(name)
    const fieldShape = asShape(fieldSchema) ?? {}
    const isDefault =
      fieldValue === undefined || JSON.stringify(fieldValue) === JSON.stringify(fieldShape.default)
    return isDefault ? [] : [[name, withoutDefaults(fieldValue, fieldShape)]]
  })
  return Object.fromEntries(fields)
}

/**
 * Returns the digest of a rule's declared form. `apply` stores it, and later compares it to detect
 * that somebody has edited the rule. Switching a rule off or to count-only (`dryRun`), or a site
 * into maintenance, does not count as an edit. A site's `defaults` are left out too, because the
 * stored digests of earlier releases lack them.
 */
export function declaredDigest(fields: RuleFields): string {
  const { off, dryRun, maintenance, defaults, ...rest } = fields
  return hash('sha256', canonicalJson(rest), 'base64url').slice(0, 12)
}

/** Returns JSON with sorted keys, so that the order of fields does not matter. */
export function canonicalJson(value: unknown): string {
  return JSON.stringify(value, (_key, field: unknown) =>
    typeof field === 'object' && field !== null && !Array.isArray(field)
      ? Object.fromEntries(Object.entries(field).sort(([a], [b]) => (a < b ? -1 : 1)))
      : field,
  )
}

function orderOf({ rule: { order = 0 } }: StoredEntry): number {
  return Number(order)
}

/** Compares rules by the order in which nginx tries them. */
export function byOrder(a: StoredEntry, b: StoredEntry): number {
  return orderOf(a) - orderOf(b) || (a.id < b.id ? -1 : 1)
}

/**
 * Returns the `order` for each rule of the file. The `order` numbers of those rules that are
 * already stored, called slots here, are reused: the first such rule in the file gets the lowest
 * slot, and so on. A new rule comes right after its predecessor in the file.
 * @param ids the ids in the order of the file
 * @param defaultOrder the order that a rule gets if it is added now
 */
export function assignOrders(
  ids: readonly string[],
  stored: ReadonlyMap<string, StoredEntry>,
  defaultOrder: number,
): Map<string, number> {
  const existing = ids.flatMap(id => stored.get(id) ?? [])
  const slots = [...existing].sort(byOrder)
  const afterAllRules = [...stored.values()].reduce(
    (last, entry) => Math.max(last, orderOf(entry) + 1),
    defaultOrder,
  )
  const orders = new Map<string, number>()

  // `next` is the lowest order that the next rule may get. It starts low enough to leave room for
  // the new rules that come before the first existing one.
  let next = slots[0] ? orderOf(slots[0]) - ids.findIndex(id => stored.has(id)) : afterAllRules
  let usedSlots = 0
  let previousId = ''
  for (const id of ids) {
    const slot = stored.has(id) ? slots[usedSlots++] : undefined
    // Two stored rules may have the same order. If neither of them moves, both keep that order, so
    // that an unchanged file writes nothing.
    const isTie =
      slot?.id === id && orderOf(slot) === next - 1 && previousId === slots[usedSlots - 2]?.id
    const order = isTie ? next - 1 : Math.max(next, slot ? orderOf(slot) : next)
    orders.set(id, order)
    next = order + 1
    previousId = id
  }
  return orders
}
