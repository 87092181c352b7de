import type Driver from 'better-sqlite3'

/** Lends an empty database in memory. The driver is taken from a connection, because the command loads it only on demand. */
export function withScratchDatabase<Value>(
  connection: Driver.Database,
  act: (scratch: Driver.Database) => Value,
): Value {
  const scratch = new (connection.constructor as typeof Driver)(':memory:')
  try {
    return act(scratch)
  } finally {
    scratch.close()
  }
}
