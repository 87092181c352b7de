/**
 * Reads and writes the directory of the `raft-nginx tls` commands. It holds the cluster's CA as
 * `ca.pem` and `ca.key`, and a certificate and key for each node as `NODE.pem` and `NODE.key`.
 * Existing files are never overwritten.
 */

import { X509Certificate } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { decodeAsciiText, syncDirectorySync } from '../../../lib/os/files.ts'
import type { NodeId } from '../../../raft/types.ts'
import { clusterInCertificate, roleInCertificate } from '../../../store/peers/credentials.ts'
import type { CertificateAndKey } from '../signing.ts'

/** The name of the CA's files without their extension. No node may be named `ca`. */
const CA = 'ca'

export class CertificateFiles {
  readonly #directory: string

  constructor(directory: string) {
    this.#directory = directory
  }

  /**
   * The CA's certificate and key, and the name of its cluster.
   * @throws Error if there is no CA, or if one of its files is missing
   */
  get authority(): CertificateAndKey & { readonly cluster: string } {
    const pair = this.#readPair(CA)
    if (pair === null) {
      throw new Error(
        `there is no CA in ${this.#directory}: create it with \`raft-nginx tls init\`, or name its directory with --dir`,
      )
    }
    const cluster = clusterInCertificate(new X509Certificate(pair.certificate).subjectAltName)
    if (cluster === null) {
      const { certificate } = this.#paths(CA)
      throw new Error(
        `${certificate} was not created by \`raft-nginx tls init\`: it names no cluster`,
      )
    }
    return { ...pair, cluster }
  }

  get hasCa(): boolean {
    return this.#readPair(CA) !== null
  }

  hasNode(node: NodeId): boolean {
    if (node === CA) {
      throw new Error(
        `a node cannot be named ${CA}: its files would overwrite the CA's files. Choose another name`,
      )
    }
    return this.#readPair(node) !== null
  }

  /**
   * Writes a certificate and its key.
   * @throws Error if one of the files exists
   */
  write(name: NodeId | typeof CA, pair: CertificateAndKey): void {
    const paths = this.#paths(name)
    mkdirSync(this.#directory, { recursive: true, mode: 0o700 })
    writeFileSync(paths.key, pair.key, { flag: 'wx', mode: 0o600, flush: true })
    writeFileSync(paths.certificate, pair.certificate, { flag: 'wx', mode: 0o644, flush: true })
    syncDirectorySync(this.#directory)
  }

  /** Returns the paths of all certificates. */
  list(): readonly string[] {
    if (!existsSync(this.#directory)) throw new Error(`there is no directory ${this.#directory}`)
    const names = readdirSync(this.#directory).filter(name => name.endsWith('.pem'))
    return names.sort().map(name => join(this.#directory, name))
  }

  /**
   * Reads a certificate and its key. Returns null if neither exists, and throws if only one does.
   */
  #readPair(name: string): CertificateAndKey | null {
    const { certificate, key } = this.#paths(name)
    const found = [certificate, key].filter(path => existsSync(path))
    if (found.length === 1) {
      const missing = found[0] === key ? certificate : key
      throw new Error(
        `${missing} is missing, but ${found[0]} exists: restore the missing file, or move the existing file away`,
      )
    }
    if (found.length === 0) return null
    return { certificate: readFileSync(certificate, 'utf8'), key: readFileSync(key, 'utf8') }
  }

  #paths(name: string): Record<keyof CertificateAndKey, string> {
    return {
      certificate: join(this.#directory, `${name}.pem`),
      key: join(this.#directory, `${name}.key`),
    }
  }
}

/** What `raft-nginx tls show` prints about a certificate. */
export interface CertificateInfo {
  readonly file: string
  readonly subject: string
  /** The subject alternative names, without the role. */
  readonly names: string
  readonly role: string | null
  readonly until: Date
}

/**
 * Reads all certificates in a file.
 * @throws Error if there is none
 */
export function readCertificateInfo(file: string): readonly CertificateInfo[] {
  const text = decodeAsciiText(readFileSync(file))
  const pems = text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g)
  if (pems === null) throw new Error(`${file} contains no certificate in PEM format`)
  return pems.map(pem => {
    const { subject, subjectAltName = '', validTo } = new X509Certificate(pem)
    const names = subjectAltName.replace(/, URI:raft-nginx-role:(?:voter|replica)(?=,|$)/, '')
    return {
      file,
      subject,
      names,
      role: roleInCertificate(subjectAltName),
      until: new Date(validTo),
    }
  })
}
