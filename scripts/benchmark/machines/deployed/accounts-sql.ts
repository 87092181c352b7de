/** The SQL of accounts.ts, which the Durable Object runs too. */

export const CREATE =
  'CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL, note TEXT NOT NULL)'
/** Eight rows fill a page, and compress to about a quarter. */
export const ROWS_PER_MB = 1e6 / 512
/** Takes the number of rows. */
export const FILL = `WITH RECURSIVE ids(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids LIMIT ?)
  INSERT INTO accounts SELECT id, 1000, hex(randomblob(100)) || hex(zeroblob(140)) FROM ids`

/** SQLite evaluates the subquery once. */
const ANY_ROW = 'id = (SELECT 1 + abs(random() % max(id)) FROM accounts)'
export const DEPOSIT = `UPDATE accounts SET balance = balance + 1 WHERE ${ANY_ROW} RETURNING balance`
export const BALANCE = `SELECT balance FROM accounts WHERE ${ANY_ROW}`

/** The time of the query `search` and of the command `chore`. */
export const SLOW_MS = 200
