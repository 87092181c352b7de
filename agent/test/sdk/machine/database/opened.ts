import Driver from 'better-sqlite3'
import { messageWithCauses } from '../../../../src/lib/pure/error-message.ts'
import { NO_CALLER } from '../../../../src/sdk/machine/contract/caller.ts'
import { DatabaseMachine } from '../../../../src/sdk/machine/database/machine.ts'
import { encodeCall } from '../../../../src/sdk/machine/operations.ts'

/** A migrated database, on which any function can run as a command or a query. With `options` null, no migration runs. */
export function opened(migrations, connection = new Driver(':memory:'), options = {}) {
  let handler: (db, context) => unknown
  const run = (db, _, context) => handler(db, context)
  const machine = new DatabaseMachine({
    name: 'test',
    migrations,
    commands: { write: run },
    queries: { read: run },
  })
  machine.attach(connection)
  const migrated = options && machine.migrate(options)
  const parse = bytes => JSON.parse(Buffer.from(bytes).toString())
  return {
    machine,
    connection,
    migrated,
    rows: sql => connection.prepare(sql).pluck().all(),
    command(
      act,
      { key = '', request = 0, timeMs = 0, isVisitor = false, keepsYoung = false } = {},
    ) {
      handler = act
      const idempotency = key ? { key, requestHash: Buffer.alloc(32, request) } : null
      const result = machine.command(
        {
          bytes: encodeCall('write', {}),
          idempotency,
          caller: () => ({ ...NO_CALLER, isVisitor }),
        },
        { index: 1, timeMs, keepsYoung },
      )
      return result.kind === 'done' ? parse(result.value) : result
    },
    query(act, caller?) {
      handler = act
      const result = machine.query(encodeCall('read', {}), caller)
      return 'thrown' in result ? result.thrown : parse(result)
    },
  }
}

/** What the operator reads if the migrations fail, and else null. */
export function failureOf(...given: Parameters<typeof opened>) {
  try {
    opened(...given)
    return null
  } catch (error) {
    return messageWithCauses(error)
  }
}
