/** What differs in an agent that `raft-nginx dev` has started. host/dev.ts is the other end. */
import { rmSync } from 'node:fs'
import { basename } from 'node:path'
import { parsedOrNull } from '../pure/parsed-or-null.ts'

/** `dev` sets it to its temporary directory. */
export const DEV_VARIABLE = 'RAFT_NGINX_DEV_DIRECTORY'
/** The name of that directory begins with this. */
export const DEV_PREFIX = 'raft-nginx-dev-'

/** Where the system does not tell who has connected, `dev` sets it to the secret of an admin's token. */
export const DEV_TOKEN_VARIABLE = 'RAFT_NGINX_DEV_TOKEN'

export function devToken(): string | null {
  return (devDirectory() !== null && process.env[DEV_TOKEN_VARIABLE]) || null
}

export function isDevAgent(): boolean {
  return devDirectory() !== null
}

/** `dev` holds the other end of the agent's stdin, which the kernel closes however `dev` ends. */
export function endWithDev(): void {
  const directory = devDirectory()
  if (directory === null) return
  const end = (): void => {
    parsedOrNull(() => rmSync(directory, { recursive: true, force: true }))
    // No client is left to wait for, and the next `dev` needs the ports. The agent's children end with it.
    process.exit(1)
  }
  process.stdin.on('end', end).on('error', end).resume()
}

function devDirectory(): string | null {
  const directory = process.env[DEV_VARIABLE] ?? ''
  return basename(directory).startsWith(DEV_PREFIX) ? directory : null
}
