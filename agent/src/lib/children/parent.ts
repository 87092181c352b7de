/** The child's end of child.ts. */
import { Socket } from 'node:net'
import type { Offers } from './calls.ts'
import { Channel, type ChannelOptions, type Port } from './channel.ts'
import { PIPE_FD, PipePort } from './pipe-port.ts'

/** Opens the channel to the agent. This process ends when the agent does. */
export function connectToAgent<Theirs, Ours extends Offers<Ours>>(
  options: ChannelOptions<Ours>,
): Channel<Theirs, Ours> {
  if (process.send === undefined) throw new Error('only the agent can start this program')
  process.on('disconnect', () => process.exit(1))
  return new Channel(process as Port, options)
}

/** The same for a child that was started with `hasPipe`. */
export function connectByPipe<Theirs, Ours extends Offers<Ours>>(
  options: ChannelOptions<Ours>,
): Channel<Theirs, Ours> {
  const pipe = new Socket({ fd: PIPE_FD })
  pipe.on('close', () => process.exit(1))
  return new Channel(new PipePort(pipe, 'child', options.onError), options)
}
