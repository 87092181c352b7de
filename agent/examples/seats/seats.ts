// Seats whose holds expire. The page watches `taken`.
import { defineMachine } from 'raft-nginx/machine'
import { z } from 'zod'

const HOLD_MS = 10_000

export default defineMachine({
  name: 'seats',
  migrations: ['CREATE TABLE seats (seat TEXT PRIMARY KEY, hold TEXT UNIQUE, expires INT)'],
  assets: new URL('./page', import.meta.url),
  schemas: {
    hold: z.object({ seat: z.string().regex(/^[a-e][1-8]$/) }),
    buy: z.object({ hold: z.string() }),
  },
  public: ['hold', 'buy', 'taken'],
  commands: {
    hold(db, { seat }, { after, reject, timeMs }) {
      if (db.prepare('SELECT 1 FROM seats WHERE seat = ?').get(seat))
        reject('TAKEN', { status: 409, message: `${seat} is taken` })
      // Only this visitor learns the timer's random id, so it also proves the hold.
      const hold = after(HOLD_MS, 'expire', { seat })
      const expires = timeMs + HOLD_MS
      db.prepare('INSERT INTO seats VALUES (?, ?, ?)').run(seat, hold, expires)
      return { hold, expires }
    },
    buy(db, { hold }, { cancel, reject }) {
      if (!cancel(hold)) reject('EXPIRED', { status: 410, message: 'your hold has expired' })
      db.prepare('UPDATE seats SET expires = NULL WHERE hold = ?').run(hold)
    },
    expire(db, { seat }: { seat: string }) {
      db.prepare('DELETE FROM seats WHERE seat = ?').run(seat)
    },
  },
  queries: {
    taken: db => db.prepare('SELECT seat, expires FROM seats').all(),
  },
})
