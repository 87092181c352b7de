/**
 * Implements `raft-nginx export` and `GET /v1/export`. It turns the stored sites, pools and rules
 * into a file for `raft-nginx apply`. The file omits defaults, and uses short notations where it
 * can. Applying that file changes nothing.
 *
 * The file has one section for each kind of rule, and an entry is one rule in it. A file owns the
 * rules that it has applied, and their field `applied.file` names that file.
 */

import { basename } from 'node:path'
import { countOf } from '../../lib/pure/format.ts'
import { harmlessLines } from '../../lib/pure/harmless.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { indexRulesByKind, type RulesByKind, type StoredEntry } from '../changes/plan/snapshot.ts'
import type { RuleFields } from '../model/rules/api-types.ts'
import type { RuleKind } from '../model/rules/kind.ts'
import type { SiteSpec } from '../model/sites/site.ts'
import { hasOtherHashThanNew, type Pool } from '../pools/feature.ts'
import { planSite, storedSiteToSpec } from '../site/feature.ts'
import { byOrder, canonicalJson, declaredFields } from './declared.ts'
import { SCHEMA_FILE } from './file/json-schema.ts'
import { fileSections, type Section } from './file/sections.ts'
import { asShape, type Shape } from './file/typed.ts'

export interface Selection {
  /** Exports only the entries that the file with this name owns. */
  readonly name?: string | undefined
  /** Also exports temporary bans and imported lists. */
  readonly all?: boolean | undefined
}

export interface ExportResult {
  readonly document: Record<string, unknown>
  readonly notes: readonly string[]
}

/**
 * A YAML list is written on one line if it has at most this many characters. Otherwise each item
 * gets its own line.
 */
const LINE_CHARS_MAX = 70

/**
 * Returns the file's contents for the selected rules, and notes on what the file does not carry.
 */
export function buildExport(
  sections: readonly Section[],
  stored: RulesByKind,
  { name, all }: Selection,
): ExportResult {
  const isChosen = ({ rule }: StoredEntry): boolean =>
    name === undefined || rule.applied?.file === name
  const sites = new Map(
    [...stored('site').values()]
      .filter(isChosen)
      .map(entry => [entry.id, siteWithBackends(entry, stored, sections)]),
  )

  // A site that lists its backends has pools of its own, whose field `site` names it. These pools
  // are written inside the site if possible, and otherwise as separate pools.
  const inlinedPools = new Set([...sites.values()].flatMap(({ pools }) => pools))
  const belongsToChosenSite = ({ rule: { site } }: StoredEntry): boolean => sites.has(String(site))
  const selections = sections.map(section => {
    const kind = section.kind.name
    const chosen = [...stored(kind).values()]
      .filter(entry => kind !== 'purge' && (isChosen(entry) || belongsToChosenSite(entry)))
      .filter(({ id }) => kind !== 'pool' || !inlinedPools.has(id))
    const kept = chosen.filter(({ rule }) => all || !isTransient(kind, rule))
    kept.sort(section.isOrdered ? byOrder : (a, b) => (a.id < b.id ? -1 : 1))
    return { section, kind, kept, omittedCount: chosen.length - kept.length }
  })

  // Sites, pools and a few other sections stand at the top level, and the rest below `rules:`.
  const sectionsAt = (isTop: boolean) =>
    selections
      .filter(({ section, kept }) => kept.length > 0 && (section.topKey !== null) === isTop)
      .map(({ section, kind, kept }) => {
        // An entry of a top-level section is never shortened to a bare value.
        const shape = isTop ? { ...section.shape, short: '' } : section.shape
        const formFor = ({ id, rule }: StoredEntry) =>
          declaredFields(section, (kind === 'site' && sites.get(id)?.spec) || rule)
        const entries = kept.map(entry => [entry.id, shortened(formFor(entry), shape)] as const)
        return [section.topKey ?? kind, sectionForm(entries)]
      })

  const rules = sectionsAt(false)
  const document = {
    name: name ?? commonName(selections.flatMap(({ kept }) => kept)),
    ...Object.fromEntries(sectionsAt(true)),
    rules: rules.length > 0 ? Object.fromEntries(rules) : undefined,
  }

  const notes = selections.flatMap(({ kind, omittedCount }) =>
    omittedCount === 0
      ? []
      : `left out ${countOf(omittedCount, `${kind} rule`)} that came from an import or will expire; --all has them too`,
  )
  const hashNotes = [...stored('pool').values()]
    .filter(entry => isChosen(entry) || belongsToChosenSite(entry))
    .filter(({ rule }) => hasOtherHashThanNew(rule as Pool))
    .map(({ id }) => `on a new cluster, the pool ${id} gets another hash, which moves most clients`)
  return { document, notes: [...notes, ...hashNotes] }
}

/** Returns the export as YAML for `GET /v1/export`, which runs this in the job thread. */
export function exportText(
  kinds: readonly RuleKind[],
  rules: Parameters<typeof indexRulesByKind>[0],
): Promise<string> {
  const { document } = buildExport(fileSections(kinds), indexRulesByKind(rules), {})
  return formatYaml(document, basename(SCHEMA_FILE))
}

/**
 * Returns the `name:` for the export if one file owns all exported rules, and otherwise undefined.
 * If an export with further rules had that file's name, applying it would make the file their
 * owner. The next `apply` of the original file would then delete them.
 */
function commonName(rules: readonly StoredEntry[]): string | undefined {
  const [only, ...others] = new Set(rules.map(({ rule }) => rule.applied?.file))

  // A name of the form `HOST:/PATH` belongs to a file without `name:`, and is not exported.
  const isHostAndPath = only?.includes(':/')
  return others.length > 0 || isHostAndPath ? undefined : only
}

/**
 * Whether a rule is an imported or temporary address entry. The export leaves these out by default:
 * programs add and remove them, and applying the export later would bring removed entries back.
 */
export function isTransient(kind: string, { source, expires, applied }: RuleFields): boolean {
  return (
    (kind === 'deny' || kind === 'allow') &&
    (source !== undefined || (expires !== undefined && !applied))
  )
}

/**
 * Returns a site with its backends inline, unless that would lose a setting of their pools, such as
 * the interval of a check.
 */
function siteWithBackends(
  { id, rule }: StoredEntry,
  stored: RulesByKind,
  sections: readonly Section[],
): { spec: SiteSpec; pools: string[] } {
  const spec = storedSiteToSpec(id, rule, stored)
  const section = sections.find(({ kind }) => kind.name === 'pool') as Section
  const text = (pool: RuleFields | undefined) =>
    pool && canonicalJson(declaredFields(section, pool))

  // `planSite` turns the inline form into rules. Compare the pools among them with the stored ones.
  const pools = [...(parsedOrNull(() => planSite(id, spec, () => new Map()))?.pools ?? [])]
  const isLossless =
    pools.length > 0 &&
    pools.every(([name, pool]) => text(pool) === text(stored('pool').get(name)?.rule))
  if (isLossless) return { spec, pools: pools.map(([name]) => name) }
  return { spec: { ...rule, defaults: spec.defaults }, pools: [] }
}

/** Returns a section as a map, or as a plain list if no entry has any field. */
function sectionForm(entries: readonly (readonly [id: string, form: unknown])[]): unknown {
  const isBare = entries.every(([, form]) => JSON.stringify(form) === '{}')
  return isBare ? entries.map(([id]) => id) : Object.fromEntries(entries)
}

/**
 * Replaces each object that has only its schema's `short` field with the value of that field.
 * For example, `{ rate: '10/s' }` becomes `'10/s'`.
 */
function shortened(value: unknown, shape: Shape): unknown {
  if (Array.isArray(value)) return value.map(item => shortened(item, asShape(shape.items) ?? {}))
  if (typeof value !== 'object' || value === null || shape.properties === undefined) return value
  const fields = Object.entries(value).map(
    ([name, fieldValue]) =>
      [name, shortened(fieldValue, asShape(shape.properties?.[name]) ?? {})] as const,
  )
  const [[name, only] = []] = fields
  return fields.length === 1 && name === shape.short ? only : Object.fromEntries(fields)
}

/**
 * Returns the document as YAML, with short lists on one line.
 * @param schema where an editor finds the JSON Schema
 */
export async function formatYaml(document: object, schema: string): Promise<string> {
  const { Document, isScalar, visit } = (await import('yaml')).default
  // Tools for YAML 1.1 would read `off` as false.
  const yaml = new Document(document, { aliasDuplicateObjects: false, compat: 'yaml-1.1' })
  visit(yaml, {
    // Only double quotes have escapes.
    Scalar(_key, scalar) {
      const text = String(scalar.value)
      if (harmlessLines(text) !== text) scalar.type = 'QUOTE_DOUBLE'
    },
    Seq(_key, list) {
      list.flow = list.items.every(isScalar) && list.items.join(', ').length <= LINE_CHARS_MAX
    },
  })
  const text = yaml.toString({ lineWidth: 0, flowCollectionPadding: false })
  return `# yaml-language-server: $schema=${schema}\n${harmlessLines(text)}`
}
