/**
 * The agent's side of the exchange with the compiler about certificates. `local-gateway.ts` calls
 * `offer` with the stored certificates. The compiler fetches them when their digest changes, writes
 * them into a generation of nginx's files, and reports the generation that nginx runs
 * (`setRunning`).
 *
 * The private keys stay encrypted. The compiler decrypts them with a key from the "key file", a
 * local file whose path is part of the offer.
 */
import { hash } from 'node:crypto'
import type { Cancel } from '../../../lib/os/clock.ts'
import type { PartContent, PartSource } from '../../compiler/generation-part.ts'
import { bestCertificateByHost, certificateForHost } from '../choice.ts'
import { accountThumbprintOf, issuedCertificates, type State, secretsOf } from '../store.ts'
import { type CertificateContent, type GenerationReport, generationReport } from './messages.ts'

export interface RunningGeneration extends GenerationReport {
  /** Whether the stored certificates have changed since the generation was written. */
  readonly isBehind: boolean
  /**
   * The fingerprints of the stored certificates that visitors do not get, because a `server` block
   * still reads an older certificate from a file. An entry is an empty string if the block reads a
   * certificate that the store no longer has.
   */
  readonly displaced: readonly string[]
  /**
   * Whether the compiler is still sending reports. If not, these fields are from its last report.
   */
  readonly isFresh: boolean
}

/**
 * `PartSource` is the interface through which the agent passes any feature's data to the compiler.
 */
export class CertificateSource implements PartSource {
  /** Whether a new site's certificate is about to be issued, so that the compiler should wait. */
  isComing: () => boolean = () => false
  readonly #keyFile: string
  readonly #listeners = new Set<() => void>()
  /** The certificates that the compiler can fetch, with their digest. */
  #offer: PartContent | null = null
  /** The stored certificate that visitors should get, by host name. */
  #certificatesByHost: ReadonlyMap<string, { readonly fingerprint: string }> = new Map()
  #running: { readonly digest: string; readonly report: GenerationReport } | null = null
  #isFresh = false
  /**
   * Caches `displaced`, which every report of this gateway needs. It is reset when the offer or the
   * generation changes.
   */
  #displaced: readonly string[] | null = null

  constructor(keyFile: string) {
    this.#keyFile = keyFile
  }

  /**
   * Makes the certificates in `state` available to the compiler, and notifies it of a change.
   * @param hasKeyFile whether this host has the key file that decrypts the private keys. It is part
   * of the digest, so that the compiler tries again when the key file arrives
   */
  offer(state: State, hasKeyFile: boolean, now: number): void {
    const all = issuedCertificates(state)
    const json: CertificateContent = {
      keyFile: this.#keyFile,
      // `keyId` says which key of the key file has encrypted the private keys.
      keyId: secretsOf(state)?.keyId ?? '',
      account: accountThumbprintOf(state),
      certificates: all.map(({ name, chain, encryptedKey, storedAt }) => ({
        name,
        chain,
        encryptedKey,
        storedAt,
      })),
    }

    const versions = all.map(issued => [issued.fingerprint, issued.storedAt, issued.notAfter > now])
    const digest = hash(
      'sha256',
      JSON.stringify([json.keyFile, json.account, hasKeyFile, versions]),
    )

    const isSame = digest === this.#offer?.digest
    // After a key rotation the private keys are encrypted with another key. The digest stays the
    // same, because nginx's files do not change. The content must still be replaced.
    this.#offer = { digest, json }
    if (isSame) return
    this.#certificatesByHost = bestCertificateByHost(all, now)
    this.#displaced = null
    for (const listener of this.#listeners) listener()
  }

  digest(): string | null {
    return this.#offer?.digest ?? null
  }

  content(): PartContent {
    if (this.#offer === null) throw new Error('this agent does not know the certificates yet')
    return this.#offer
  }

  onChange(listener: () => void): Cancel {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  /**
   * Stores the compiler's report. If there is no valid report, the last report is kept, and is
   * marked as not fresh.
   * @param digest the digest of the offer from which the running generation was made
   */
  setRunning(digest: string | null, json: unknown): void {
    const report = generationReport.safeParse(json).data
    this.#isFresh = digest !== null && report !== undefined
    if (digest !== null && report !== undefined) this.#running = { digest, report }
    this.#displaced = null
  }

  /** Whether nginx serves certificates from the compiler's files, and those files are outdated. */
  isMissed(): boolean {
    const running = this.#running
    return running?.report.isUsed === true && running.digest !== (this.digest() ?? running.digest)
  }

  /**
   * Returns the generation that nginx runs, or null if no compiler has reported since this agent
   * started.
   */
  running(): RunningGeneration | null {
    if (this.#running === null) return null
    const { digest, report } = this.#running
    const isBehind = this.#offer !== null && digest !== this.#offer.digest
    // `report.fixed` has the host name and the fingerprint for each `server` block that reads its
    // certificate from a file.
    this.#displaced ??= (this.#offer === null ? [] : report.fixed).flatMap(
      ([host, fingerprint]) => {
        const stored = certificateForHost(this.#certificatesByHost, host)?.fingerprint ?? ''
        return stored === fingerprint ? [] : stored
      },
    )
    return { ...report, isBehind, displaced: this.#displaced, isFresh: this.#isFresh }
  }
}
