/** The child's end of child.ts. */
import type { Offers } from './calls.ts'
import { Channel, type ChannelOptions, type Port } from './channel.ts'

/** Opens the channel to the agent. This process ends when the agent does. */
export function connectToAgent<Theirs, Ours extends Offers<Ours>>(
  options: ChannelOptions<Ours>,
): Channel<Theirs, Ours> {
  if (process.send === undefined) throw new Error('only the agent can start this program')
  process.on('disconnect', () => process.exit(1))
  return new Channel(process as Port, options)
}
