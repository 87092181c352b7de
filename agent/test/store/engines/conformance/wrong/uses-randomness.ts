/** Wrong: the order of the words is random. */

import { randomInt } from 'node:crypto'
import type { MemoryMachine } from '../../../../../src/sdk/machine/contract/api.ts'
import { append, listMachine } from './list-machine.ts'

export { samples } from './list-machine.ts'

export function createMachine(): MemoryMachine {
  return listMachine((words, word, context) => {
    const list = append(words, word, context)
    return randomInt(2) === 0 ? list : list.reverse()
  })
}
