import type { PeerStream } from '../../../store/peers/stream.ts'
import type { Connection } from './connection.ts'

export interface Leg {
  readonly connection: Connection
  readonly stream: PeerStream
}

/** Joins two streams: the bytes of each, its end and its retirement pass to the other. */
export function splice(a: Leg, b: Leg): void {
  pass(a.stream, b)
  pass(b.stream, a)
}

function pass(from: PeerStream, { connection, stream: to }: Leg): void {
  const retire = (): void => connection.retireThere(to)
  if (from.destroyed) to.destroy()
  if (from.isRetired) retire()
  from.once('retire', retire)
  from.once('close', () => (from.readableEnded ? to.destroySoon() : to.destroy()))
  from.pipe(to)
}
