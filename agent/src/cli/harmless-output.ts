/**
 * Visitors and the holders of tokens choose much of the text that commands print. Its control characters must not reach a terminal.
 * A pipe or file on stdout gets the exact text. Bytes always pass unchanged, which is how `top` controls the screen.
 */
import { harmlessLines } from '../lib/harmless.ts'
import type { ProcessIo } from './context.ts'

export function withHarmlessOutput(io: ProcessIo): ProcessIo {
  const { stdout, stderr } = io
  return { ...io, stdout: stdout.isTTY ? escaping(stdout) : stdout, stderr: escaping(stderr) }
}

/** The stream keeps its other members, such as the size of the terminal and its events. */
function escaping<Stream extends ProcessIo['stderr']>(stream: Stream): Stream {
  const write = (chunk: string, ...rest: readonly unknown[]): unknown =>
    Reflect.apply(stream.write, stream, [
      typeof chunk === 'string' ? harmlessLines(chunk) : chunk,
      ...rest,
    ])
  return new Proxy(stream, {
    get: (target, name) => (name === 'write' ? write : Reflect.get(target, name)),
  })
}
