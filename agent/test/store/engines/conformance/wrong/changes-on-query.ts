/** Wrong: a query changes the state. */

import type { MemoryMachine } from '../../../../../src/sdk/machine/contract/api.ts'
import { append, listMachine } from './list-machine.ts'

export { samples } from './list-machine.ts'

export function createMachine(): MemoryMachine {
  const machine = listMachine(append)
  const query = () => {
    machine.restore(Buffer.from('[]'))
    return new Uint8Array(0)
  }
  return { ...machine, query }
}
