/** Wrong: a rejected command has changed the state. */

import type { MemoryMachine } from '../../../../../src/sdk/machine/contract/api.ts'
import { append, listMachine } from './list-machine.ts'

export { samples } from './list-machine.ts'

export function createMachine(): MemoryMachine {
  return listMachine((words, word, context) => {
    words.list.push(word)
    return append({ list: words.list.slice(0, -1) }, word, context)
  })
}
