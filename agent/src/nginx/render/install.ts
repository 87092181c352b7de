/** Installs rendered files so that an error never costs the files that worked before. */

import { once } from 'node:events'
import { chmodSync, existsSync, mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import path from 'node:path'
import { codeOf } from '../../lib/os/files.ts'
import { mirrorDirectory, type NginxResult } from '../nginx-binary.ts'

const STAGED = '.staged-'

/** relative file name → text */
export type ConfigFiles = ReadonlyMap<string, string>

/**
 * Installs the files of an nginx that has a prefix of its own. The new configuration is tested as a copy in a staging
 * directory, then moved into place file by file.
 * @param test tests a configuration, given the path of its nginx.conf
 */
export function installPrefix(
  prefix: string,
  files: ConfigFiles,
  test: (configFile: string) => NginxResult,
  checkOnly: boolean,
): NginxResult {
  for (const folder of ['logs', 'tmp', 'cache']) {
    mkdirSync(path.join(prefix, folder), { recursive: true })
  }
  // nginx creates its unix sockets with mode 0666. The permissions of this directory keep other users out.
  const run = path.join(prefix, 'run')
  mkdirSync(run, { recursive: true })
  chmodSync(run, 0o750)
  const staged = path.join(prefix, `${STAGED}${process.pid}`)
  try {
    writeFiles(staged, files)
    // The operator's files may include others by names relative to nginx.conf.
    mirrorDirectory(prefix, staged, name => name.startsWith(STAGED))
    const result = test(path.join(staged, 'nginx.conf'))
    if (result.ok && !checkOnly) for (const name of files.keys()) moveFile(staged, prefix, name)
    return result
  } finally {
    rmSync(staged, { recursive: true, force: true })
  }
}

/**
 * Installs the files into the configuration of an existing nginx. That configuration includes them by absolute paths,
 * so a copy cannot be tested: the old files are replaced, and put back if the test fails. A running nginx does not
 * notice, because it reads its configuration only when it is reloaded.
 */
export function installDropIn(
  folder: string,
  files: ConfigFiles,
  test: () => NginxResult,
  checkOnly: boolean,
): NginxResult {
  const staged = path.join(folder, `.raft-nginx-staged-${process.pid}`)
  const replaced = path.join(staged, 'replaced')
  try {
    writeFiles(staged, files)
    const undo = [...files.keys()].map(name => {
      const existed = moveIfExists(folder, replaced, name)
      moveFile(staged, folder, name)
      return { name, existed }
    })
    const result = test()
    if (!result.ok || checkOnly) {
      for (const { name, existed } of undo) {
        if (existed) moveFile(replaced, folder, name)
        else rmSync(path.join(folder, name))
      }
    }
    return result
  } finally {
    rmSync(staged, { recursive: true, force: true })
  }
}

/**
 * Removes the fill socket that a killed nginx has left: the next nginx could not bind to it and would not start. Keeps
 * it if a process still listens on it.
 */
export async function removeStaleSocket(socket: string): Promise<void> {
  if (!existsSync(socket)) return
  const probe = connect(socket)
  const code = await once(probe, 'connect').catch(codeOf)
  probe.destroy()
  if (code === 'ECONNREFUSED') rmSync(socket)
}

function writeFiles(folder: string, files: ConfigFiles): void {
  for (const [name, text] of files) {
    const file = path.join(folder, name)
    mkdirSync(path.dirname(file), { recursive: true })
    // Otherwise a power cut after the rename could leave an empty file in place of the old one.
    writeFileSync(file, text, { flush: true })
  }
}

function moveFile(from: string, to: string, name: string): void {
  const target = path.join(to, name)
  mkdirSync(path.dirname(target), { recursive: true })
  renameSync(path.join(from, name), target)
}

/** Returns whether the file existed. */
function moveIfExists(from: string, to: string, name: string): boolean {
  try {
    moveFile(from, to, name)
    return true
  } catch (error) {
    if (codeOf(error) === 'ENOENT') return false
    throw error
  }
}
