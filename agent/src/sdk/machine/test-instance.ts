/** `test()` of the short form: an instance without a cluster, behind the same routes. It is restored after each call. */

import { argumentsJson } from '../client/arguments.ts'
import { withQuery } from '../client/encoding.ts'
import type { MemoryMachine } from './contract/api.ts'
import { applyOrReject } from './contract/commands.ts'
import type { PlainRoutes } from './contract/plain-routes.ts'
import { type TestInput, TestWatchers } from './test-watch.ts'

export function testInstance(machine: MemoryMachine, routes: PlainRoutes) {
  const watchers = new TestWatchers()
  let index = 0
  let stored = machine.snapshot()
  machine.restore(stored)

  const requireUnchanged = (problem: string): void => {
    if (Buffer.compare(machine.snapshot(), stored) !== 0) throw new Error(problem)
  }
  const propose = async (command: Uint8Array): Promise<Uint8Array> => {
    try {
      const at = { index: ++index, timeMs: Date.now() }
      const result = applyOrReject(at, context => machine.apply(command, context))
      if (result.kind === 'rejected') {
        const { code } = result
        requireUnchanged(`the command changed the state before reject('${code}')`)
        throw refusalOf({ status: 422, code, detail: 'the state machine rejected the command' })
      }
      stored = machine.snapshot()
      watchers.wake()
      return result.value as Uint8Array
    } finally {
      machine.restore(stored)
    }
  }
  const query = async (bytes: Uint8Array): Promise<Uint8Array> => {
    try {
      const result = machine.query(bytes)
      requireUnchanged('the query changed the state')
      return result
    } finally {
      machine.restore(stored)
    }
  }

  const call = async (route: string, input: TestInput = {}): Promise<unknown> => {
    const [method = '', path = ''] = route.split(' ')
    const search = withQuery('', input.query)
    const body = Buffer.from(argumentsJson(input.json) ?? '')
    const response = await routes({ method, path, search, body, propose, query })
    const reply = JSON.parse(Buffer.from(response.body).toString())
    if (response.status === 200) return reply
    throw refusalOf(reply)
  }
  const watch = (route: string, input: TestInput = {}) =>
    watchers.watch(route, input, () => call(route, input))
  return Object.assign(call, { watch })
}

/** The error has those fields of a `ClientError` that a test would compare. */
function refusalOf({ status, code, detail, errors }: Record<string, unknown>): Error {
  return Object.assign(new Error(String(detail)), { status, code, errors })
}
