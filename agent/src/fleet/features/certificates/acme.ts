/// <reference path="./acme-client.d.ts" />
/**
 * Sends requests to an ACME CA (RFC 8555), with nonces, short retries and proxies. Accounts, orders
 * and revocations all use the class `AcmeClient`.
 *
 * The library `acme-client` only signs the requests and creates certificate signing requests. Its
 * ready-made order flow is not used, because that flow cannot be resumed by another process, hides
 * `Retry-After`, and fetches a nonce for each request. The library is slow to load, so import this
 * file on demand.
 */
// This import must precede acme-client, which loads the X.509 library too.
import '../../../shared/os/x509.ts'
import type { Agent } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import axios from 'acme-client/src/axios.js'
import acmeCrypto from 'acme-client/src/crypto/index.js'
import HttpClient, { type Response } from 'acme-client/src/http.js'
import { z } from 'zod'
import { messageOf } from '../../../shared/lib/error-message.ts'
import { codeOf } from '../../../shared/os/files.ts'
import { agentFor, proxyFor } from '../../../shared/os/proxy.ts'
import { isUnknownCa } from '../../../shared/os/trusted-roots.ts'
import { AuthorityKeyIdentifierExtension, X509Certificate } from '../../../shared/os/x509.ts'
import { AcmeProblem, nullIfPermanentRefusal } from './acme-problem.ts'
import type { CaAddress } from './store.ts'

// By default the library sleeps when a CA reports a rate limit, and then retries. The interceptors
// that do this are removed, so that the caller gets the error and can store the time of the next
// attempt.
axios.interceptors.request.clear()
axios.interceptors.response.clear()

const REQUEST_MS = 60_000
const RESPONSE_BYTES_MAX = 1024 * 1024
/** A request is sent again at most this many times when the CA rejects its nonce. */
const BAD_NONCES_MAX = 30
/** A request is retried for at most this long. After that the caller gets the error. */
const RETRY_FOR_MS = 8_000
const FIRST_PAUSE_MS = 250
/** Idle connections are closed after this time, because some servers close them after 5 s. */
const IDLE_MS = 4_000
const PROXY_REFUSED = 407

const directorySchema = z.object({
  newNonce: z.string(),
  newAccount: z.string(),
  newOrder: z.string(),
  keyChange: z.string().nullish(),
  revokeCert: z.string().nullish(),
  renewalInfo: z.string().nullish(),
  meta: z
    .object({
      termsOfService: z.string().optional(),
      externalAccountRequired: z.boolean().optional(),
      profiles: z.record(z.string(), z.unknown()).nullish(),
    })
    .default({}),
})

export interface AcmeOptions {
  readonly authority: CaAddress
  /**
   * The signing key in PEM: the account's key, or the key of a certificate that is being revoked.
   */
  readonly key: string
  readonly signal: AbortSignal
}

/** How requests reach one origin: directly or through a proxy. */
interface Route {
  readonly agent: Agent
  /** A suffix for error messages. It names the proxy, or says why no proxy is used. */
  readonly note: string
}

/** An ACME client that sends one request at a time. */
export class AcmeClient extends HttpClient {
  readonly authority: CaAddress
  /**
   * The account's URL. While the URL is null, signed requests identify the account by its public
   * key.
   */
  account: string | null = null
  readonly #signal: AbortSignal
  /** The routes by origin. */
  readonly #routes = new Map<string, Route>()
  /** The nonce from the last response. */
  #nonce: string | null = null

  constructor({ authority, key, signal }: AcmeOptions) {
    const { directory } = authority
    super(directory, key)
    this.authority = authority
    this.#signal = signal
  }

  /**
   * Sends an unsigned request.
   * @throws AcmeProblem
   */
  override request(url: string, method: string): Promise<Response> {
    return this.#withRetries(
      () => this.#send(url, method),
      ({ status }) => status >= 500,
    )
  }

  /** Fetches the CA's directory: the URLs of its operations, and its metadata. */
  async directory(): Promise<z.infer<typeof directorySchema>> {
    const answer = await this.getDirectory().catch(nullIfPermanentRefusal)
    const { data } = directorySchema.safeParse(answer)
    if (data !== undefined) return data
    throw new Error(
      `${this.authority.directory} is not an ACME directory; check the URL in the CA's documentation`,
    )
  }

  /**
   * Sends a signed request.
   * @param payload null reads the resource (POST-as-GET)
   * @param mayLag whether to retry a refusal that may be due to lag inside the CA
   * @throws AcmeProblem
   */
  async post<Body>(
    url: string,
    payload: object | null = null,
    mayLag = this.account !== null,
  ): Promise<Response<Body>> {
    // Only these errors are safe to retry. After any other error, the CA may have acted on the
    // request.
    const isSafeToRetry = ({ status, mayBeLag }: AcmeProblem) =>
      (mayLag && mayBeLag) || (payload === null && status >= 500 && status !== 501)
    return (await this.#withRetries(
      () => this.#sendSigned(url, payload),
      isSafeToRetry,
    )) as Response<Body>
  }

  /** Calls `send`, and retries with growing pauses after a safe error or a short rate limit. */
  async #withRetries(
    send: () => Promise<Response>,
    isSafeToRetry: (problem: AcmeProblem) => boolean,
  ): Promise<Response> {
    for (let pauseMs = FIRST_PAUSE_MS, leftMs = RETRY_FOR_MS; ; pauseMs *= 2) {
      try {
        return await send()
      } catch (error) {
        if (!(error instanceof AcmeProblem)) throw error
        const isBusy = error.isRateLimit && error.retryAfterMs !== null
        const waitMs = Math.max(pauseMs, error.retryAfterMs ?? 0)
        leftMs -= waitMs
        if (leftMs < 0 || !(isBusy || isSafeToRetry(error))) throw error
        await sleep(waitMs, undefined, { signal: this.#signal })
      }
    }
  }

  async #sendSigned(url: string, payload: object | null): Promise<Response> {
    for (let badNonces = 0; ; badNonces++) {
      if (this.#nonce === null) await this.request((await this.directory()).newNonce, 'head')
      const nonce = this.#nonce
      if (nonce === null) throw new Error('the CA has sent no nonce')
      this.#nonce = null

      const data = this.createSignedBody(url, payload, { nonce, kid: this.account })
      try {
        return await this.#send(url, 'post', data)
      } catch (error) {
        const isBadNonce = error instanceof AcmeProblem && error.type === 'badNonce'
        if (!isBadNonce || badNonces === BAD_NONCES_MAX) throw error
      }
    }
  }

  async #send(url: string, method: string, data?: object): Promise<Response> {
    const signal = this.#signal
    const limits = { timeout: REQUEST_MS, maxContentLength: RESPONSE_BYTES_MAX, maxRedirects: 0 }
    const { agent, note } = this.#routeTo(new URL(url).origin)
    // `proxy: false` keeps the library from reading the proxy variables, which `#routeTo` handles.
    const options = { data, ...limits, signal, proxy: false, httpAgent: agent, httpsAgent: agent }
    const response = await super.request(url, method, options).catch(error => {
      const reason = signal.aborted ? 'no response in time' : messageOf(error) || codeOf(error)
      const advice = isUnknownCa(error) ? '. Give its root certificate with --directory-ca' : ''
      throw new Error(`cannot reach ${url}: ${reason}${advice}${note}`)
    })

    if (response.status === PROXY_REFUSED)
      throw new Error(`cannot reach ${url}: the user or password in HTTPS_PROXY was refused${note}`)
    this.#nonce = response.headers['replay-nonce'] ?? this.#nonce
    if (response.status >= 300) throw new AcmeProblem(response)
    return response
  }

  #routeTo(origin: string): Route {
    const known = this.#routes.get(origin)
    if (known) return known

    const notes: string[] = []
    const proxy = proxyFor(origin, warning => notes.push(warning))
    if (proxy !== null) notes.push(`through the proxy ${proxy.host}`)
    const agent = agentFor(origin, proxy, { ca: this.authority.ca, idleMs: IDLE_MS })
    const route = { agent, note: notes.map(note => ` (${note})`).join('') }
    this.#routes.set(origin, route)
    return route
  }
}

export function locationOf({ headers: { location } }: Response): string {
  if (location === undefined) throw new Error('the response of the CA has no Location header')
  return location
}

/** Returns a new private key in PEM. */
export async function newPrivateKey(type: 'ecdsa' | 'rsa'): Promise<string> {
  const key = type === 'rsa' ? acmeCrypto.createPrivateRsaKey() : acmeCrypto.createPrivateEcdsaKey()
  return String(await key)
}

/** Returns a certificate signing request as DER in base64url. */
export async function signingRequest(names: readonly string[], key: string): Promise<string> {
  // A common name has at most 64 characters.
  const commonName = names.find(name => name.length <= 64)
  const subject = { altNames: [...names], ...(commonName && { commonName }) }
  const [, request] = await acmeCrypto.createCsr(subject, key)
  return acmeCrypto.getPemBodyAsB64u(request)
}

/** Identifies a certificate in requests for renewal information (RFC 9773, 4.1). */
export function renewalId(chain: string): string | null {
  const leaf = new X509Certificate(chain)
  const keyId = leaf.getExtension(AuthorityKeyIdentifierExtension)?.keyId
  // DER puts a zero byte before an integer whose highest bit is set.
  const serial = leaf.serialNumber.replace(/^(?=[89a-f])/i, '00')
  const encode = (hex: string) => Buffer.from(hex, 'hex').toString('base64url')
  return keyId ? `${encode(keyId)}.${encode(serial)}` : null
}
