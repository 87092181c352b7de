/**
 * Visitors, backends and the holders of tokens choose much of the text that commands print. Its control characters must not reach a
 * terminal, and a pipe or a file often ends on one. So main/cli/runner.ts gives every command streams that escape all strings.
 *
 * - Bytes pass unchanged. They are for data that must be exact, such as the value of `kv get`, and for the screen of `top`.
 * - The streams cannot tell whose a line break is. `formatTable` and `joinLines` escape those within a cell or a line.
 */
import { harmlessLines } from '../lib/pure/harmless.ts'
import type { ProcessIo } from './context.ts'

export function withHarmlessOutput(io: ProcessIo): ProcessIo {
  return { ...io, stdout: escaping(io.stdout), stderr: escaping(io.stderr) }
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
