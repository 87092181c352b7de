/** Finds the certificates or the secret that have to be installed together with an operator's configuration. */

import { X509Certificate } from 'node:crypto'
import { existsSync, readFileSync } from 'node:fs'
import { dirname, relative } from 'node:path'
import type { Config } from '../config/config.ts'
import { decodeAsciiText } from '../os/files.ts'
import { credentialsOf, type HostFile } from './agent-files.ts'
import { isWithin } from './places.ts'

/**
 * The files that a configuration names relative to itself.
 * @param given the configuration where the operator has it
 * @param installed the same text at its installed place
 * @throws Error if a file is in neither place
 */
export function credentialFiles(given: Config, installed: Config): HostFile[] {
  const folder = dirname(installed.file)
  const filesOf = (config: Config) => credentialsOf(config).concat(config.caKey ?? [])
  const sources = filesOf(given)
  const renewed = renewedFiles(given, installed)
  return filesOf(installed).flatMap((target, at) => {
    const source = sources[at] ?? target
    if (source === target || renewed.includes(target)) return []
    if (!existsSync(source)) {
      // Not every node has the key of the certificate authority.
      if (existsSync(target) || target === installed.caKey) return []
      throw new Error(`${source} does not exist, but the configuration names it`)
    }
    if (!isWithin(target, folder))
      throw new Error(
        `${source} is outside of the directory of ${given.file}: move it there, or name it by its absolute path`,
      )
    return [{ name: relative(folder, target), content: readFileSync(source) }]
  })
}

/** The installed certificate if it is a renewal of the operator's copy: same key, same authority, later end. */
function renewedFiles({ peers: given }: Config, { peers: installed }: Config): string[] {
  if (given?.kind !== 'certificates' || installed?.kind !== 'certificates') return []
  const read = (file: string) => new X509Certificate(decodeAsciiText(readFileSync(file)))
  try {
    const [copy, current] = [read(given.cert), read(installed.cert)]
    const isSuccessor =
      current.publicKey.equals(copy.publicKey) && current.verify(read(given.ca).publicKey)
    return isSuccessor && Date.parse(current.validTo) > Date.parse(copy.validTo)
      ? [installed.cert]
      : []
  } catch {
    // None is installed yet. If one is invalid, the agent says why.
    return []
  }
}
