/** Wrong: the state contains the day by this node's clock. */

import type { MemoryMachine } from '../../../../../src/sdk/machine/contract/api.ts'
import { listMachine } from './list-machine.ts'

export { samples } from './list-machine.ts'

export function createMachine(): MemoryMachine {
  const day = () => Math.floor(Date.now() / 86_400_000)
  return listMachine(({ list }, text) => [...list, `${text} on day ${day()}`])
}
