import type { Database, Statement } from 'better-sqlite3'
import {
  commonTableExpressions,
  isSign,
  isWord,
  type Tokens,
  tokenize,
} from '../../../lib/pure/sql-tokenizer.ts'
import type { SchemaEntry } from '../../../sdk/machine/database/stored-schema.ts'

/**
 * Limit for the tokens that views and common table expressions add to one statement. SQLite needs
 * about 0.1 s to prepare that many.
 */
export const EXPANDED_TOKENS_MAX = 10_000
/** Limit for definitions that name each other. */
const DEPTH_MAX = 200

/**
 * Tokens by the lower-case name that they define. SQLite may distinguish names that are equal here.
 */
type Definitions = Map<string, readonly Tokens[]>

/** A statement with everything that runs when it runs. */
export interface ExpandedStatement {
  /** the statement itself, and each view that it uses, directly or through other views */
  readonly texts: readonly Tokens[]
  readonly triggers: readonly Tokens[]
  /**
   * Number of tokens that SQLite inserts for views and common table expressions. It copies a
   * definition to each place that names it, so the size doubles with each line of this schema:
   *
   *     CREATE VIEW b AS SELECT * FROM a, a
   *     CREATE VIEW c AS SELECT * FROM b, b
   *
   * Infinity if views name each other in a cycle.
   */
  readonly expandedTokens: number
}

/** To prepare this query takes longer than a small write. */
const definitionQueries = new WeakMap<Database, Statement<[], SchemaEntry>>()

function viewsAndTriggers(db: Database): readonly SchemaEntry[] {
  const query =
    definitionQueries.get(db) ??
    db.prepare<[], SchemaEntry>(
      "SELECT type, name, sql FROM sqlite_schema WHERE type IN ('view', 'trigger') ORDER BY name",
    )
  definitionQueries.set(db, query)
  return query.all()
}

/** Expands a statement with the views and triggers of the present schema. */
export function expandViews(db: Database, statement: Tokens): ExpandedStatement {
  const views: Definitions = new Map()
  const triggers: Tokens[] = []
  for (const { type, name, sql } of viewsAndTriggers(db)) {
    const tokens = tokenize(sql) ?? []
    if (type === 'view') define(views, name.toLowerCase(), tokens)
    else triggers.push(tokens)
  }
  const expansion = new Expansion([statement, ...triggers], views)
  const used = [...expansion.viewsUsedBy(statement)].flatMap(name => views.get(name) ?? [])
  const expandedTokens = preparedTexts(statement, triggers, views).reduce(
    (sum, tokens) => sum + expansion.tokensAddedTo(tokens),
    0,
  )
  return { texts: [statement, ...used], triggers, expandedTokens }
}

/**
 * Everything that SQLite prepares for a statement. ALTER prepares all views. DROP prepares none, so
 * that a view which has become too large to use can still be dropped.
 */
function preparedTexts(
  statement: Tokens,
  triggers: readonly Tokens[],
  views: Definitions,
): readonly Tokens[] {
  const [first] = statement
  if (isWord(first, 'drop')) return []
  const allViews = isWord(first, 'alter') ? [...views.values()].flat() : []
  return [statement, ...triggers, ...allViews]
}

function define(definitions: Definitions, name: string, tokens: Tokens): void {
  definitions.set(name, [...(definitions.get(name) ?? []), tokens])
}

/** Counts the tokens that replace the names of views and common table expressions. */
class Expansion {
  readonly #views: Definitions
  readonly #definitions: Definitions = new Map()
  /** Expanded size by name; Infinity while it is being computed, which detects cycles. */
  readonly #sizes = new Map<string, number>()

  constructor(texts: readonly Tokens[], views: Definitions) {
    this.#views = views
    for (const [name, all] of views) for (const text of all) define(this.#definitions, name, text)
    for (const text of [...texts, ...[...views.values()].flat()]) {
      for (const { name, body } of commonTableExpressions(text)) {
        define(this.#definitions, name, body)
      }
    }
  }

  /** @param ownName name that `text` defines: a common table expression may name itself */
  tokensAddedTo(text: Tokens, ownName = '', depth = 0): number {
    let added = 0
    for (const name of this.#namesIn(text, expressionPlaces(text))) {
      if (name !== ownName) added += this.#sizeOf(name, depth)
    }
    return added
  }

  viewsUsedBy(text: Tokens): ReadonlySet<string> {
    const found = new Set<string>()
    const pending = [text]
    for (let next = pending.pop(); next !== undefined; next = pending.pop()) {
      for (const name of this.#namesIn(next, NO_PLACES)) {
        if (found.has(name)) continue
        found.add(name)
        pending.push(...(this.#views.get(name) ?? []))
      }
    }
    return found
  }

  #sizeOf(name: string, depth: number): number {
    const known = this.#sizes.get(name)
    if (known !== undefined) return known
    if (depth === DEPTH_MAX) return Number.POSITIVE_INFINITY
    this.#sizes.set(name, Number.POSITIVE_INFINITY)
    let size = 0
    for (const text of this.#definitions.get(name) ?? []) {
      size += text.length + this.tokensAddedTo(text, name, depth + 1)
    }
    this.#sizes.set(name, size)
    return size
  }

  /**
   * Names of definitions, once for each use. Leaves out those that can only be a column or an
   * alias.
   */
  *#namesIn(text: Tokens, except: ReadonlySet<number>): Iterable<string> {
    for (const [at, token] of text.entries()) {
      if (except.has(at) || token.kind !== 'word' || !this.#definitions.has(token.word)) continue
      const schema = text[at - 2]
      const before = text[at - 1]
      const isAlias = isWord(before, 'as')
      const isColumn = isSign(before, '.') && !isWord(schema, 'main')
      if (!isAlias && !isColumn) yield token.word
    }
  }
}

const NO_PLACES: ReadonlySet<number> = new Set()

/**
 * Places of the common table expressions themselves. They expand where they are named, not where
 * they are defined. The definitions of a WINDOW clause look the same but run where they stand, so a
 * text with WINDOW has no such places.
 */
function expressionPlaces(text: Tokens): ReadonlySet<number> {
  const places = new Set<number>()
  if (text.some(token => isWord(token, 'window'))) return places
  for (const { from, to } of commonTableExpressions(text)) {
    for (let place = from; place < to; place++) places.add(place)
  }
  return places
}
