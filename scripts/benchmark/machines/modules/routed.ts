/** The rows, the command and the query of accounts.ts, behind Hono routes. */

import { Hono } from 'hono'
import { defineMachine } from 'raft-nginx/machine'
import { BALANCE, CREATE, DEPOSIT, FILL, ROWS_PER_MB } from './accounts-sql.ts'

export default defineMachine({
  name: 'routed',
  migrations: [CREATE, db => void db.prepare(FILL).run(Math.round(ROWS_PER_MB))],
  public: ['/pay', '/check'],
  commands: { deposit: db => db.prepare<[], { balance: number }>(DEPOSIT).get() },
  queries: { balance: db => db.prepare(BALANCE).get() },
  routes: ({ commands, queries }) =>
    new Hono()
      .post('/pay', async c => {
        await c.req.json()
        return c.json(await commands.deposit(c))
      })
      .get('/check', async c => c.body(null, (await queries.balance(c)) ? 204 : 403)),
})
