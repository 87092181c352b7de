/** Makes exit status 0 mean that all of stdout and stderr has arrived. A program that prints results calls `guardOutput` first. */
import { fdatasyncSync, fstatSync, writeFileSync } from 'node:fs'
import { Socket } from 'node:net'
import type { Writable } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import { messageOf } from '../pure/error-message.ts'
import { codeOf } from './files.ts'

/** 128 + SIGPIPE: the exit status of a program whose output nobody reads any more. */
const READER_GONE = 141
/** The exit status "outcome not confirmed". The program may have changed something before its output failed. */
const OUTPUT_LOST = 3

interface GuardOptions {
  /** Called when a write has failed. A program that prints until it is stopped must end then. */
  readonly onFault?: () => void
  /** Turns the message about lost output into a line for stderr. */
  readonly lineOf?: (message: string) => string
}

export interface Output {
  /**
   * Waits until the system has taken all that was written to stdout. With `durably`, a file is also synced to its disk.
   * @returns why some of it is lost, which the caller must report; null if nothing is
   */
  flush(options?: { readonly durably?: boolean }): Promise<string | null>
}

type Name = 'stdout' | 'stderr'

export function guardOutput({ onFault, lineOf = text => `${text}\n` }: GuardOptions = {}): Output {
  const faults = new Map<Name, unknown>()
  let isUnsynced = false
  let isReported = false

  const note = (name: Name, error: unknown): void => {
    if (!faults.has(name)) faults.set(name, error)
    onFault?.()
  }
  const messageFor = (name: Name): string | null =>
    faults.has(name) ? `cannot write to ${name}: ${messageOf(faults.get(name))}` : null

  /** A network file system may report a full disk only now. */
  const sync = (): void => {
    try {
      if (isUnsynced && fstatSync(1).isFile()) fdatasyncSync(1)
      isUnsynced = false
    } catch (error) {
      // EINVAL: the file cannot be synced, as in /proc.
      if (codeOf(error) !== 'EINVAL') note('stdout', error)
    }
  }

  for (const name of ['stdout', 'stderr'] as const) {
    const stream: Writable & { readonly fd: number } = process[name]
    stream.on('error', error => note(name, error))
    if (stream instanceof Socket) continue
    // For a file, Node.js makes one system call, and ignores that it may have written only a part.
    stream._write = (chunk: Buffer, _encoding, done) => {
      try {
        writeFileSync(stream.fd, chunk)
        isUnsynced ||= name === 'stdout'
      } catch (error) {
        note(name, error)
      }
      done()
    }
  }

  process.once('exit', status => {
    sync()
    if (faults.size === 0) return
    const isReaderGone = [...faults.values()].every(error => codeOf(error) === 'EPIPE')
    if (isReaderGone) process.exitCode = READER_GONE
    else if (status === 0) process.exitCode = OUTPUT_LOST
    const message = messageFor('stdout')
    if (message !== null && !isReaderGone && !isReported)
      process.stderr.write(lineOf(`${message}; the output is incomplete`))
  })

  return {
    async flush({ durably = false } = {}) {
      if (process.stdout.writableLength > 0)
        await new Promise(resolve => process.stdout.write('', resolve))
      // A stream emits its error after the callback of the write.
      await setImmediate()
      if (durably) sync()
      isReported ||= faults.has('stdout')
      return messageFor('stdout')
    },
  }
}
