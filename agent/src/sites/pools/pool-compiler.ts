/**
 * The incremental compiler of the rule kind `pool` (kinds.ts). It turns pools into rows, the
 * entries of nginx's shared memory that rows.ts builds. A cluster may have thousands of pools, and
 * a new health result changes only one of them. So only the rows of changed pools are rebuilt.
 * `compile` returns the rebuilt rows, and null for each row that must be deleted.
 */
import type { Compiler, RuleView } from '../model/rules/kind.ts'
import { poolRows, type RelatedRules } from './rows.ts'
import type { Pool } from './schema.ts'

/** What the compiler remembers about one pool. */
interface CompiledPool {
  /**
   * The rules from which the pool's rows were made. The value is null for a pool that has a canary
   * or is one. The rows of a pool and of its canary depend on each other, so they are rebuilt every
   * time.
   */
  readonly sources: readonly unknown[] | null
  readonly rowNames: string[]
}

/**
 * @param relatedRulesOf returns the other rules that belong to pools: the results of health checks,
 * the canaries, and the backends that have registered themselves
 */
export function poolCompiler(relatedRulesOf: (view: RuleView) => RelatedRules): Compiler<Pool> {
  const pools = new Map<string, Pool>()
  const compiled = new Map<string, CompiledPool>()
  return {
    update(name, pool) {
      if (pool === null) pools.delete(name)
      else pools.set(name, pool)
    },
    compile(view) {
      const related = relatedRulesOf(view)
      const inCanaries = new Set([...related.canaries].flatMap(([from, { to }]) => [from, to]))
      const sourcesOf = (name: string): CompiledPool['sources'] =>
        inCanaries.has(name)
          ? null
          : [pools.get(name), related.health.get(name), related.registered.get(name)]
      const isStale = (name: string): boolean =>
        !isSame(compiled.get(name)?.sources, sourcesOf(name))
      // Agents may have read the rules in different orders. Sorting makes their rows identical.
      const stale = [...pools]
        .filter(([name]) => isStale(name))
        .sort(([a], [b]) => (a < b ? -1 : 1))
      const rows = poolRows(new Map(stale), related)

      const removed = [...compiled.keys()].filter(name => !pools.has(name))
      const replaced = [...removed, ...stale.map(([name]) => name)]
      const oldRows = replaced.flatMap(name => compiled.get(name)?.rowNames ?? [])
      for (const name of removed) compiled.delete(name)
      for (const [name] of stale) compiled.set(name, { sources: sourcesOf(name), rowNames: [] })
      // The name of each row ends with a space and the name of its pool.
      for (const row of rows.keys())
        compiled.get(row.slice(row.indexOf(' ') + 1))?.rowNames.push(row)
      return [...rows, ...oldRows.filter(row => !rows.has(row)).map(row => [row, null] as const)]
    },
  }
}

function isSame(
  old: CompiledPool['sources'] | undefined,
  current: CompiledPool['sources'],
): boolean {
  return current?.every((source, index) => old?.[index] === source) ?? false
}
