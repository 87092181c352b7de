/** A state machine with a database. Its accounts come from an imported file. */

import { defineMachine } from 'raft-nginx/machine'
import { BALANCE, DEPOSIT, SLOW_MS } from './accounts-sql.ts'

const GROUP = `SELECT (SELECT mark FROM marks) AS mark, sum(balance) AS sum FROM accounts WHERE id BETWEEN :first AND :first + 19`
const ENDLESS =
  'WITH RECURSIVE days(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM days) SELECT count(*) FROM days'

function repeatSlowly(statement: { get(): unknown }): void {
  const endMs = performance.now() + SLOW_MS
  while (performance.now() < endMs) statement.get()
}

export default defineMachine({
  name: 'accounts',
  migrations: [
    'CREATE TABLE marks AS SELECT 0 AS mark',
    'CREATE TABLE scratch AS SELECT NULL AS content',
  ],
  public: [
    'balance',
    'deposit',
    'report',
    'search',
    'marked',
    'echo',
    'refuse',
    'startChores',
    'stopChores',
  ],
  commands: {
    deposit: db => db.prepare(DEPOSIT).get(),
    /** Changes the result of every `group`. */
    mark(db, { mark }: { mark: number }) {
      db.prepare('UPDATE marks SET mark = ?').run(mark)
    },
    /** Brings the next snapshot nearer. */
    overwrite(db, { bytes }: { bytes: number }) {
      db.prepare('UPDATE scratch SET content = randomblob(?)').run(bytes)
    },
    /** The number of commands so far, including this one. */
    count: (_db, _args: object, { index }) => index,
    echo: (_, args: { text: string }) => args,
    refuse: (_, data: { text: string }, { reject }) =>
      reject('NO_SUCH_ACCOUNT', { status: 404, data }),
    chore(db) {
      repeatSlowly(db.prepare(BALANCE))
      db.exec('UPDATE marks SET mark = mark + 1')
    },
    startChores(db, { count }: { count: number }, { after }): string[] {
      db.exec('UPDATE marks SET mark = 0')
      return Array.from({ length: count }, () => after(0, 'chore'))
    },
    /** Returns how many have run. */
    stopChores(db, { ids }: { ids: string[] }, { cancel }) {
      for (const id of ids) cancel(id)
      return db.prepare('SELECT mark FROM marks').pluck().get()
    },
  },
  queries: {
    report: db => db.prepare(ENDLESS).get(),
    search: db => repeatSlowly(db.prepare(BALANCE)),
    marked: db => db.prepare('SELECT mark FROM marks').get(),
    balance: db => db.prepare(BALANCE).get(),
    group: (db, { first }: { first: string }) => db.prepare(GROUP).get({ first: Number(first) }),
  },
})
