/**
 * A pipe for a child's stderr. Node.js would give the child a socket, and a program cannot open that by the path `/dev/stderr`,
 * as some loggers do.
 */
import { execFileSync } from 'node:child_process'
import { constants, mkdtempSync, openSync, rmSync } from 'node:fs'
import { Socket } from 'node:net'
import { join } from 'node:path'
import { privateTmp } from '../os/temporary-directory.ts'
import { parsedOrNull } from '../pure/parsed-or-null.ts'

/** The agent's own `PATH` may have a directory in which a module can put a program. */
const SYSTEM_PATH = '/usr/bin:/bin'

interface ErrorPipe {
  readonly reader: Socket
  /** The descriptor for the child. The caller closes it once the child has it. */
  readonly writer: number
}

/** @returns null if the host lacks `mkfifo`, or a temporary directory */
export function openErrorPipe(): ErrorPipe | null {
  // In a directory that modules see, one could open the pipe or replace it with a link.
  const directory = parsedOrNull(() => mkdtempSync(join(privateTmp(), 'raft-nginx-pipe-')))
  if (directory === null) return null
  const path = join(directory, 'stderr')
  const pipe = parsedOrNull((): ErrorPipe => {
    execFileSync('mkfifo', [path], { stdio: 'ignore', env: { PATH: SYSTEM_PATH } })
    const fd = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK)
    const writer = openSync(path, constants.O_WRONLY)
    return { reader: new Socket({ fd, writable: false }).unref(), writer }
  })
  rmSync(directory, { recursive: true, force: true })
  return pipe
}
