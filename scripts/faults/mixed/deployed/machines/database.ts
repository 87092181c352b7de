/**
 * The counters as accounts in a database. An increment is a transfer of 1 from a random payer, and returns the new balance.
 * Its timer makes another transfer, and so does the migration that each version adds. A route stores orders, with two commands.
 */

import { randomInt } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { Hono } from 'hono'
import { type Database, defineMachine } from 'raft-nginx/machine'
import {
  ARCHIVED,
  type Audit,
  DORMANT_BALANCE,
  OPENING_BALANCE,
  PAYERS,
  type Receipt,
  stepsOf,
} from './books.ts'
import { end, type Increment } from './counters.ts'

const TIMER_MS_MAX = 3_000
/** They replace each other, so pages are freed and used again, and snapshots become due. */
const RECEIPTS = { KEPT: 16, BYTES_MAX: 128 * 1024 }

const SCHEMA = `
  CREATE TABLE accounts (name TEXT PRIMARY KEY, opening INTEGER NOT NULL, balance INTEGER NOT NULL);
  CREATE TABLE transfers (payer TEXT NOT NULL, payee TEXT NOT NULL, increment TEXT);
  CREATE INDEX by_payer ON transfers (payer);
  CREATE INDEX by_payee ON transfers (payee);
  CREATE TABLE timers (name TEXT PRIMARY KEY, due INTEGER, effects INTEGER NOT NULL);
  CREATE TABLE receipts (slot INTEGER PRIMARY KEY, content BLOB);
  CREATE TABLE steps (step TEXT NOT NULL);
  CREATE INDEX by_step ON steps (step);
  CREATE TABLE migrated (version INTEGER);
  CREATE TABLE archive (content TEXT);
  INSERT INTO archive VALUES ('${ARCHIVED}');
  INSERT INTO accounts VALUES ('dormant', ${DORMANT_BALANCE}, ${DORMANT_BALANCE});
  WITH RECURSIVE payers(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM payers LIMIT ${PAYERS})
    INSERT INTO accounts SELECT 'payer' || n, ${OPENING_BALANCE}, ${OPENING_BALANCE} FROM payers`

const AUDIT = `SELECT
  (SELECT sum(balance) FROM accounts) AS sum,
  (SELECT count(*) FROM accounts WHERE balance != opening
    + (SELECT count(*) FROM transfers WHERE payee = name)
    - (SELECT count(*) FROM transfers WHERE payer = name)) AS unexplained,
  count(*) FILTER (WHERE effects = 1) AS timersDone,
  count(*) FILTER (WHERE effects > 1 OR due IS NULL) AS timersExtra,
  min(due) FILTER (WHERE effects = 0) AS nextDueMs
  FROM timers`

function migrationOf(version: number): string {
  return `
    INSERT INTO migrated VALUES (${version});
    INSERT INTO transfers VALUES ('payer0', 'payer1', NULL);
    UPDATE accounts SET balance = balance - 1 WHERE name = 'payer0';
    CREATE TABLE rebuilt (name TEXT PRIMARY KEY, opening INTEGER NOT NULL, balance INTEGER NOT NULL);
    INSERT INTO rebuilt SELECT name, opening, balance + (name = 'payer1') FROM accounts ORDER BY random();
    DROP TABLE accounts;
    ALTER TABLE rebuilt RENAME TO accounts`
}

/** The first half of a transfer. */
function withdraw(db: Database, payee: string, increment: string | null): void {
  const payer = `payer${randomInt(PAYERS)}`
  db.prepare('INSERT INTO transfers VALUES (?, ?, ?)').run(payer, payee, increment)
  db.prepare('UPDATE accounts SET balance = balance - 1 WHERE name = ?').run(payer)
}

function deposit(db: Database, payee: string): void {
  const sql =
    'INSERT INTO accounts VALUES (?, 0, 1) ON CONFLICT DO UPDATE SET balance = balance + 1'
  db.prepare(sql).run(payee)
}

function balanceOf(db: Database, name: string): number {
  return Number(db.prepare('SELECT balance FROM accounts WHERE name = ?').pluck().get(name) ?? 0)
}

function addReceipt(db: Database): void {
  const replace = db.prepare('REPLACE INTO receipts VALUES (?, randomblob(?))')
  replace.run(randomInt(RECEIPTS.KEPT), randomInt(RECEIPTS.BYTES_MAX))
}

export function machineOf(version: number): { readonly name: string } {
  return defineMachine({
    name: 'counters',
    migrations: [SCHEMA, ...Array.from({ length: version }, (_, at) => migrationOf(at + 1))],
    commands: {
      increment(db, { counter, id, ending, padding }: Increment, context) {
        const name = `${id} at ${context.index}`
        const delayMs = randomInt(TIMER_MS_MAX)
        db.prepare('INSERT INTO timers VALUES (?, ?, 0)').run(name, context.timeMs + delayMs)
        context.after(delayMs, 'chargeFee', { name })
        context.cancel(context.after(0, 'chargeFee', { name: 'cancelled' }))
        if (padding !== '') addReceipt(db)
        withdraw(db, counter, id)
        end(ending)
        deposit(db, counter)
        return balanceOf(db, counter)
      },
      chargeFee(db, { name }: { name: string }) {
        const sql =
          'INSERT INTO timers VALUES (?, NULL, 1) ON CONFLICT DO UPDATE SET effects = effects + 1'
        db.prepare(sql).run(name)
        withdraw(db, 'fees', null)
        deposit(db, 'fees')
      },
      store(db, { step }: { step: string }) {
        db.prepare('INSERT INTO steps VALUES (?)').run(step)
      },
    },
    queries: {
      count: (db, { counter }: { counter: string }) => balanceOf(db, counter),
      all(db) {
        const sql =
          'SELECT payee, group_concat(increment) FROM transfers WHERE increment NOT NULL GROUP BY payee'
        const rows = db.prepare(sql).raw().all() as [string, string][]
        return rows.map(([payee, ids]) => [payee, ids.split(',')])
      },
      audit: (db): Audit => ({
        ...(db.prepare(AUDIT).get() as Omit<Audit, 'version' | 'migrated'>),
        version,
        migrated: db.prepare('SELECT version FROM migrated').pluck().all() as number[],
      }),
      archive: db => db.prepare('SELECT content FROM archive').pluck().get(),
      has: (db, { step }: { step: string }) =>
        db.prepare('SELECT 1 FROM steps WHERE step = ?').get(step) !== undefined,
      steps: db => db.prepare('SELECT step FROM steps').pluck().all(),
    },
    routes: ({ commands, queries }) =>
      new Hono().get('/order', async c => {
        const { id = '', earlier, waitMs } = c.req.query()
        const [ordered, paid] = stepsOf(id)
        const sawEarlier = !earlier || (await queries.has(c, { step: stepsOf(earlier)[1] }))
        await commands.store(c, { step: ordered })
        const sawOwn = await queries.has(c, { step: ordered })
        await sleep(Number(waitMs))
        await commands.store(c, { step: paid })
        return c.json({ sawEarlier, sawOwn } satisfies Receipt)
      }),
  })
}
