/** Reads a file that a command line names. It may be a pipe such as `<(pass show backup)`, so its size is unknown at first. */
import { createReadStream } from 'node:fs'
import { whyUnread } from '../lib/os/files.ts'
import { failure } from './command-error.ts'
import type { ProcessIo } from './context.ts'

/**
 * @param file `-` is standard input
 * @throws CommandError that names the file, also if `parse` throws
 */
export async function readNamedFile<Content>(
  { stdin }: Pick<ProcessIo, 'stdin'>,
  file: string,
  { bytesMax, tooLarge }: { readonly bytesMax: number; readonly tooLarge: string },
  parse: (bytes: Buffer) => Content | Promise<Content>,
): Promise<Content> {
  const chunks: Buffer[] = []
  let bytes = 0
  try {
    for await (const chunk of file === '-' ? stdin : createReadStream(file)) {
      bytes += chunk.length
      if (bytes > bytesMax) throw new Error(tooLarge)
      chunks.push(typeof chunk === 'string' ? Buffer.from(chunk) : chunk)
    }
    return await parse(Buffer.concat(chunks.splice(0)))
  } catch (error) {
    throw failure(`cannot read ${file === '-' ? 'standard input' : file}: ${whyUnread(error)}`)
  }
}
