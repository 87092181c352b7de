/** Wrong: `createMachine` returns the same object each time. */

import type { MemoryMachine } from '../../../../../src/sdk/machine/contract/api.ts'
import { append, listMachine } from './list-machine.ts'

export { samples } from './list-machine.ts'

export function createMachine(): MemoryMachine {
  return shared
}

const shared = listMachine(append)
