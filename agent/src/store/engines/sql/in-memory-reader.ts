import type { Database } from 'better-sqlite3'
import { isWord, tokenize } from '../../../lib/pure/sql-tokenizer.ts'
import { PlanCost, ROWS_VISITED_MAX } from './plan-cost.ts'
import { type QueryRefusal, type QueryRequest, type QueryResponse, runQuery } from './query.ts'
import { checkWrite } from './statement-rules.ts'
import { EXPANDED_TOKENS_MAX, expandViews } from './view-expansion.ts'

/**
 * Runs queries on a database in memory. No other process can read that, so they run on the writer's
 * connection and cannot be aborted. Therefore expensive and recursive queries are refused. For
 * demonstrations and tests.
 */
export class InMemoryReader {
  readonly #db: Database

  constructor(db: Database) {
    this.#db = db
  }

  async run(request: QueryRequest): Promise<QueryResponse> {
    const { sql, params } = request
    if (checkWrite(sql)?.code === 'RECURSION') {
      return refusal(
        'RECURSION',
        'a recursive WITH is not supported while the cluster keeps its data in memory (in_memory)',
      )
    }
    const tokens = tokenize(sql) ?? []
    const expanded = expandViews(this.#db, tokens)
    if (expanded.expandedTokens > EXPANDED_TOKENS_MAX) return tooCostly()
    const check = (): QueryRefusal | null => {
      if (isWord(tokens[0], 'explain')) return null
      const rows = new PlanCost(this.#db, expanded).estimate(sql, params, true)
      return rows > ROWS_VISITED_MAX ? tooCostly() : null
    }
    return runQuery(this.#db, request, { check })
  }

  async close(): Promise<void> {}
}

function tooCostly(): QueryRefusal {
  return refusal(
    'TOO_COSTLY',
    `the query may read more than ${ROWS_VISITED_MAX} rows, which is the limit while the cluster keeps its data in memory (in_memory). Narrow the query, or add an index`,
  )
}

function refusal(code: string, detail: string): QueryRefusal {
  return { kind: 'refused', code, detail }
}
