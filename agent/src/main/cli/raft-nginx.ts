#!/usr/bin/env node
/** Entry point of the command line. See program.ts, and `raft-nginx --help`. */
import { VERSION } from '../../shared/os/package-files.ts'

/** 128 + SIGPIPE: the exit status of a program whose output nobody reads any more. */
const READER_GONE = 141
const interrupts: AbortController[] = []

/** In `raft-nginx kv list | head -1`, `head` ends first. Commands that clean up are interrupted as by Ctrl-C. */
function onOutputError(error: NodeJS.ErrnoException): void {
  if (error.code !== 'EPIPE') throw error
  process.once('exit', () => {
    process.exitCode = READER_GONE
  })
  if (interrupts.length === 0) process.exit()
  for (const interrupt of interrupts) interrupt.abort()
}

for (const stream of [process.stdout, process.stderr]) stream.on('error', onOutputError)

// A command that is left waiting for nothing ends with this status, as with a top-level `await`.
process.exitCode = 13
void main()

async function main(): Promise<void> {
  const isCompiler = process.argv[2] === 'compiler'
  const { runProgram } = await (isCompiler
    ? import('./compiler-program.ts')
    : import('./short-programs.ts'))
  process.exitCode = await runProgram(
    process.argv.slice(2),
    {
      env: process.env,
      stdin: process.stdin,
      stdout: process.stdout,
      stderr: process.stderr,
      interrupt() {
        const interrupt = new AbortController()
        interrupts.push(interrupt)
        for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
          process.on(signal, () => interrupt.abort())
        }
        return interrupt.signal
      },
    },
    {
      version: VERSION,
      startRelay: async args => {
        process.argv.splice(2, process.argv.length, ...args)
        await import('../relay.ts')
      },
      startAgent: async args => {
        process.argv.splice(2, process.argv.length, ...args)
        await import('../main.ts')
      },
    },
  )
}
