/** The routes and access checks of routed.ts as one process without replication. Its arguments are the file of the database, and a port. */

import { serve } from '@hono/node-server'
import Database from 'better-sqlite3'
import { Hono } from 'hono'
import { BALANCE, DEPOSIT } from './accounts-sql.ts'

const [file, port] = process.argv.slice(2)
const db = new Database(file)
db.pragma('journal_mode = WAL')
db.pragma('synchronous = FULL')
const deposit = db.prepare<[], { balance: number }>(DEPOSIT)
const balance = db.prepare<[], { balance: number }>(BALANCE)

const app = new Hono()
  .post('/pay', async c => {
    await c.req.json()
    return c.json(deposit.get())
  })
  .get('/balance', c => c.body(null, balance.get() ? 204 : 403))
  .get('/deposit', c => c.body(null, deposit.get() ? 204 : 403))
  .get('/one', c => c.json(balance.get()))
  .get('/five', c => c.json(Array.from({ length: 5 }, () => balance.get())))

serve({ hostname: '127.0.0.1', port: Number(port), fetch: app.fetch })
