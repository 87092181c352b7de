import { lstatSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parsedOrNull } from '../lib/parsed-or-null.ts'

/** All agents of one user keep their temporary files there, so that a sandbox can hide them from modules. */
export function privateTmpPath(): string {
  return join(tmpdir(), `raft-nginx-user-${process.getuid?.()}`)
}

/** Creates that directory. If another user has taken its name, the result is the system's temporary directory. */
export function privateTmp(): string {
  const path = privateTmpPath()
  parsedOrNull(() => mkdirSync(path, { mode: 0o700 }))
  const found = parsedOrNull(() => lstatSync(path))
  return found?.isDirectory() && found.uid === process.getuid?.() ? path : tmpdir()
}

/** For what must be a file even if the node keeps everything else in memory. Removed when the process exits. */
export function temporaryDirectory(): string {
  const directory = mkdtempSync(join(privateTmp(), 'raft-nginx-'))
  process.once('exit', () => rmSync(directory, { recursive: true, force: true }))
  return directory
}
