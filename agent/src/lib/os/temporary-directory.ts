import {
  chmodSync,
  existsSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  rmSync,
  utimesSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { parsedOrNull } from '../pure/parsed-or-null.ts'

/** systemd-tmpfiles deletes a directory that has been unused for some days. */
const TOUCH_MS = 86_400_000

/** All agents of one user keep their temporary files there, so that a sandbox can hide them from state machines. */
export function privateTmpPath(): string {
  return resolve(tmpdir(), `raft-nginx-user-${process.getuid?.()}`)
}

/** Creates that directory. If another user has taken its name, the result is the system's temporary directory. */
export function privateTmp(): string {
  const path = privateTmpPath()
  if (!existsSync(path)) parsedOrNull(() => mkdirSync(path, { mode: 0o700 }))
  const found = parsedOrNull(() => lstatSync(path))
  if (!found?.isDirectory() || found.uid !== process.getuid?.()) return dirname(path)
  const now = new Date()
  if (now.getTime() - found.mtimeMs > TOUCH_MS) parsedOrNull(() => utimesSync(path, now, now))
  return path
}

/** For what must be a file even if the node keeps everything else in memory. Removed when the process exits. */
export function temporaryDirectory(): string {
  const directory = mkdtempSync(join(privateTmp(), 'raft-nginx-'))
  process.once('exit', () => removeTree(directory))
  return directory
}

function removeTree(directory: string): void {
  const remove = (): void => rmSync(directory, { recursive: true, force: true })
  try {
    remove()
  } catch {
    // A state machine may have left read-only directories, as by unpacking an archive.
    makeWritable(directory)
    remove()
  }
}

function makeWritable(directory: string): void {
  chmodSync(directory, 0o700)
  for (const entry of readdirSync(directory, { withFileTypes: true }))
    if (entry.isDirectory()) makeWritable(join(directory, entry.name))
}
