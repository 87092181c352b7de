/** State machines that count, and the HTTP requests for them. */

import { join } from 'node:path'
import type { Answer, Ask } from '../../agent/test/whole-cluster/client.ts'
import { ROOT } from '../lib/layout.ts'
import { machineOf } from '../lib/machine-path.ts'

export interface Subject {
  /** the value for `cluster up --machine` */
  machine(): string
  /** names of the state machine's files in a node's data directory */
  readonly files: RegExp
  /** request that must succeed once before all others; null: none */
  readonly prepare: Ask | null
  /** not idempotent: a request that is sent twice counts twice */
  readonly increment: Ask
  /** reads the count of the node that receives the request; with `?consistent`, the latest count */
  count(query?: '' | '?consistent'): Ask
  /** the count in a 200 answer, or null */
  number(answer: Answer): number | null
}

const COUNTER: Subject = {
  machine: () => machineOf(join(ROOT, 'agent/examples/2-counter')),
  files: /^counter\.image/,
  prepare: null,
  increment: { method: 'POST', path: '/fsm/counter/increment' },
  count: (query = '') => ({ path: `/fsm/counter/${query}` }),
  number: ({ body }) => wholeOf(body),
}

const COUNT_SQL = 'SELECT n FROM counter WHERE id = 1'
const INCREMENT_SQL = 'UPDATE counter SET n = n + 1 WHERE id = 1 RETURNING n'
const TABLE_SQL = 'CREATE TABLE IF NOT EXISTS counter(id INTEGER PRIMARY KEY, n INTEGER NOT NULL)'
const ROW_SQL = 'INSERT OR IGNORE INTO counter(id, n) VALUES(1, 0)'

const SQL: Subject = {
  machine: () => 'sql',
  files: /^sql\.sqlite/,
  prepare: execute(TABLE_SQL, ROW_SQL),
  increment: execute(INCREMENT_SQL),
  count: (query = '') => ({
    method: 'POST',
    path: `/fsm/sql/query${query}`,
    body: JSON.stringify({ sql: COUNT_SQL }),
  }),
  number: ({ body }) => wholeOf(/"rows":\[\[([0-9]+)\]\]/.exec(body)?.[1] ?? ''),
}

/** State machines by the name for `faults counter --machine`. */
export const SUBJECTS: Readonly<Record<string, Subject>> = { counter: COUNTER, sql: SQL }

function execute(...statements: readonly string[]): Ask {
  return { method: 'POST', path: '/fsm/sql/execute', body: JSON.stringify({ statements }) }
}

function wholeOf(text: string): number | null {
  return /^[0-9]{1,15}$/.test(text) ? Number(text) : null
}
