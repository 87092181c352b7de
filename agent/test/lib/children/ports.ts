import { EventEmitter } from 'node:events'
import { deserialize, serialize } from 'node:v8'

/** One end of a channel in this process. Like Node's IPC it clones messages, and delivers them later and in order. */
export class MemoryPort extends EventEmitter {
  other: MemoryPort = this
  /** What `other` has sent, and this end has not read. */
  readonly unread: Buffer[] = []
  #isBlocked = false

  send(message: unknown, onWritten: (error: null) => void): boolean {
    const { other } = this
    other.unread.push(serialize(message))
    setImmediate(() => other.#read())
    queueMicrotask(() => onWritten(null))
    return true
  }

  /** This end reads nothing, like a busy process. @returns ends that */
  block(): () => void {
    this.#isBlocked = true
    return () => {
      this.#isBlocked = false
      this.#read()
    }
  }

  #read(): void {
    if (this.#isBlocked) return
    for (const bytes of this.unread.splice(0)) this.emit('message', deserialize(bytes))
  }
}

export function portPair(): [MemoryPort, MemoryPort] {
  const a = new MemoryPort()
  const b = new MemoryPort()
  a.other = b
  b.other = a
  return [a, b]
}
