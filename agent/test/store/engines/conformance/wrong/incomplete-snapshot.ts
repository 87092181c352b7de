/** Wrong: the snapshot lacks a part of the state, the number of calls. */

import type { MemoryMachine } from '../../../../../src/sdk/machine/contract/api.ts'
import { append, listMachine } from './list-machine.ts'

export { samples } from './list-machine.ts'

export function createMachine(): MemoryMachine {
  let calls = 0
  return listMachine((words, word, context) => {
    calls += 1
    return [...append(words, word, context).slice(0, -1), `${word} ${calls}`]
  })
}
