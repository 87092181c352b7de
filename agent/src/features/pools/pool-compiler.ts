/**
 * Compiles rows only for the pools that have changed. A cluster may have thousands of pools, and
 * writes their health one at a time.
 */
import type { Compiler, RuleView } from '../../model/rules/kind.ts'
import { type Parts, poolRows } from './rows.ts'
import type { Pool } from './schema.ts'

interface Compiled {
  /**
   * The rules from which the pool's rows were made. Null if other pools affect the rows through a
   * canary.
   */
  readonly sources: readonly unknown[] | null
  readonly rowNames: string[]
}

export function poolCompiler(partsOf: (view: RuleView) => Parts): Compiler<Pool> {
  const pools = new Map<string, Pool>()
  const compiled = new Map<string, Compiled>()
  return {
    update(name, pool) {
      if (pool === null) pools.delete(name)
      else pools.set(name, pool)
    },
    compile(view) {
      const parts = partsOf(view)
      const inCanaries = new Set([...parts.canaries].flatMap(([from, { to }]) => [from, to]))
      const sourcesOf = (name: string): Compiled['sources'] =>
        inCanaries.has(name)
          ? null
          : [pools.get(name), parts.health.get(name), parts.registered.get(name)]
      const isStale = (name: string): boolean =>
        !isSame(compiled.get(name)?.sources, sourcesOf(name))
      // The pools are sorted so that every agent makes the same rows, in whichever order it has
      // read the rules.
      const due = [...pools].filter(([name]) => isStale(name)).sort(([a], [b]) => (a < b ? -1 : 1))
      const rows = poolRows(new Map(due), parts)
      const gone = [...compiled.keys()].filter(name => !pools.has(name))
      const replaced = [...gone, ...due.map(([name]) => name)]
      const oldRows = replaced.flatMap(name => compiled.get(name)?.rowNames ?? [])
      for (const name of gone) compiled.delete(name)
      for (const [name] of due) compiled.set(name, { sources: sourcesOf(name), rowNames: [] })
      // The name of each row ends with a space and the name of its pool.
      for (const row of rows.keys())
        compiled.get(row.slice(row.indexOf(' ') + 1))?.rowNames.push(row)
      return [...rows, ...oldRows.filter(row => !rows.has(row)).map(row => [row, null] as const)]
    },
  }
}

function isSame(old: Compiled['sources'] | undefined, now: Compiled['sources']): boolean {
  return now?.every((source, at) => old?.[at] === source) ?? false
}
