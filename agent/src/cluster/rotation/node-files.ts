/**
 * Updates a member's `peer_tls` files, with which agents authenticate each other, while
 * `raft-nginx rotate` replaces the cluster's CA. `member.ts` calls `prepareKey`, `trustCa`,
 * `switchToCertificate` and `retireOldCas`, in this order. A new key or certificate waits in a
 * "next file" (`nextFile`) beside the current one.
 *
 * Each function can be repeated. After a crash at any point, the agent can start with the files,
 * and its peers accept it.
 */
import { createPrivateKey, createPublicKey, X509Certificate } from 'node:crypto'
import { existsSync, readFileSync, rmSync } from 'node:fs'
import { rename, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { decodeAsciiText, replaceDurably, syncDirectory } from '../../lib/os/files.ts'
import { createKeyPair, keyText } from '../../lib/os/key-pairs.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { nextFile } from '../../store/peers/credentials.ts'

/** The paths of the `peer_tls` files. */
export interface NodeFiles {
  readonly ca: string
  readonly cert: string
  readonly key: string
  readonly caKey: string
}

/**
 * Creates a new key, whose private part never leaves this host. Returns the current certificate and
 * the new public key, in PEM.
 */
export async function prepareKey(files: NodeFiles): Promise<{ certificate: string; next: string }> {
  await finishSwitch(files)
  const file = nextFile(files.key)
  if (!existsSync(file)) await replaceDurably(file, keyText(createKeyPair().privateKey))
  const next = keyText(createPublicKey(readText(file)))
  return { certificate: String(readCertificate(files.cert)), next }
}

/** Adds the new CA to the trusted ones. */
export async function trustCa(files: NodeFiles, ca: X509Certificate): Promise<void> {
  const text = readText(files.ca)
  if (!text.includes(String(ca))) await replaceDurably(files.ca, `${text.trimEnd()}\n${ca}`)
}

/**
 * Switches to the new key and certificate. If the agent crashes after the key is renamed,
 * it takes the certificate from the next file when it starts again.
 */
export async function switchToCertificate(
  files: NodeFiles,
  certificate: X509Certificate,
): Promise<void> {
  await finishSwitch(files)
  const next = nextFile(files.key)
  if (isKeyOf(certificate, files.key)) return rm(next, { force: true })
  if (!isKeyOf(certificate, next)) {
    throw new Error(
      `${next} is not the private key of this node's new certificate: run "raft-nginx rotate --restart"`,
    )
  }

  // One file may hold both the certificate and the key.
  if (files.cert === files.key) {
    await replaceDurably(files.cert, certificate + readText(next))
    return rm(next)
  }

  await replaceDurably(nextFile(files.cert), String(certificate))
  await move(next, files.key)
  await finishSwitch(files)
}

/**
 * Stops trusting the old CAs, and deletes the old CA key. Afterwards only the member that created
 * the new CA has a CA key. The other voters fetch the new key from that member.
 */
export async function retireOldCas(files: NodeFiles, ca: X509Certificate): Promise<void> {
  const next = nextFile(files.caKey)
  if (isKeyOf(ca, next)) await move(next, files.caKey)
  else await rm(next, { force: true })
  // Without a pause after the check: the new key may arrive at any moment, and is fetched only once.
  if (existsSync(files.caKey) && !isKeyOf(ca, files.caKey)) rmSync(files.caKey, { force: true })
  if (readText(files.ca) !== String(ca)) await replaceDurably(files.ca, String(ca))
}

export function hasCaKey({ caKey }: NodeFiles, ca: X509Certificate): boolean {
  return isKeyOf(ca, caKey) || isKeyOf(ca, nextFile(caKey))
}

/**
 * Completes an interrupted `switchToCertificate`: if the new key is already in place, moves its
 * certificate from the next file into place too.
 */
async function finishSwitch({ cert, key }: NodeFiles): Promise<void> {
  const next = nextFile(cert)
  if (cert !== key && existsSync(next) && isKeyOf(readCertificate(next), key))
    await move(next, cert)
}

async function move(from: string, to: string): Promise<void> {
  await rename(from, to)
  await syncDirectory(dirname(to))
}

/**
 * Tells whether a file holds the private key of a certificate.
 * @throws Error if the file exists and cannot be read
 */
function isKeyOf(certificate: X509Certificate, file: string): boolean {
  const text = existsSync(file) ? readText(file) : ''
  return parsedOrNull(() => certificate.checkPrivateKey(createPrivateKey(text))) === true
}

function readCertificate(file: string): X509Certificate {
  return new X509Certificate(readText(file))
}

function readText(file: string): string {
  return decodeAsciiText(readFileSync(file))
}
