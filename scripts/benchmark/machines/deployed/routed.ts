/** The rows, the command and the query of accounts.ts, behind Hono routes. */

import { Hono } from 'hono'
import { defineMachine } from 'raft-nginx/machine'
import { BALANCE, CREATE, DEPOSIT, FILL, ROWS_PER_MB } from './accounts-sql.ts'

export default defineMachine({
  name: 'routed',
  migrations: [CREATE, db => void db.prepare(FILL).run(Math.round(ROWS_PER_MB))],
  public: ['/', 'deposit', 'balance'],
  commands: { deposit: db => db.prepare<[], { balance: number }>(DEPOSIT).get() },
  queries: { balance: db => db.prepare<[], { balance: number }>(BALANCE).get() },
  routes: ({ commands, queries }) =>
    new Hono()
      .post('/pay', async c => {
        await c.req.json()
        return c.json(await commands.deposit(c))
      })
      .get('/visit', async c => c.json(await commands.deposit(c)))
      .get('/one', async c => c.json(await queries.balance(c)))
      .get('/five', async c => {
        const balances = []
        while (balances.length < 5) balances.push(await queries.balance(c))
        return c.json(balances)
      })
      .get('/check', async c => c.body(null, (await queries.balance(c)) ? 204 : 403)),
})
