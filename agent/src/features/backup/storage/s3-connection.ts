/**
 * Sends requests to one bucket, and finds the route on which the service accepts them. It begins with the bucket in the
 * path, the proxy of the environment and Node's CAs, and changes one of these when an error calls for it. So the route is no
 * setting: members of every release store the same schedule, and a restore needs no further options.
 *
 * No redirect is followed.
 */
import { ListObjectsV2Command, type S3Client } from '@aws-sdk/client-s3'
import { clientFor, proxyFor, type Route } from './s3-client.ts'
import { explain, isUnknownCa, needsVirtualHost, responseOf } from './s3-errors.ts'
import type { Bucket, Credentials, StorageError } from './storage.ts'

export type S3Request<Result> = (
  client: S3Client,
  options: { readonly abortSignal: AbortSignal },
) => Promise<Result>

/** For the test whether the endpoint responds without the proxy. */
const DIRECT_TIMEOUT_MS = 2_000

export class S3Connection {
  readonly #place: Bucket
  readonly #credentials: Credentials
  readonly #clients = new WeakMap<Route, S3Client>()
  #route: Route
  /** The endpoint's host name begins with the bucket's name, and no request has shown yet whether that is by chance. */
  #mayBeBucketHost: boolean
  #wasReached = false

  constructor(place: Bucket, credentials: Credentials) {
    const { endpoint, bucket } = place
    this.#place = place
    this.#credentials = credentials
    this.#route = { bucketUrl: `${endpoint}/${bucket}`, proxy: proxyFor(endpoint), trust: 'node' }
    this.#mayBeBucketHost = new URL(endpoint).hostname.startsWith(`${bucket}.`)
  }

  /** One attempt, apart from changes of the route. @throws StorageError */
  async send<Result>(request: S3Request<Result>, timeoutMs: number): Promise<Result> {
    try {
      if (this.#mayBeBucketHost) await this.#tryBucketHost(timeoutMs)
      return await this.#sendAdapting(request, timeoutMs)
    } catch (error) {
      throw this.explain(error)
    }
  }

  explain(error: unknown): StorageError {
    return explain(error, {
      endpoint: this.#place.endpoint,
      bucket: this.#place.bucket,
      accessKeyId: this.#credentials.accessKeyId,
      proxy: this.#route.proxy,
      wasReached: this.#wasReached,
    })
  }

  async #sendAdapting<Result>(request: S3Request<Result>, timeoutMs: number): Promise<Result> {
    for (;;) {
      const route = this.#route
      try {
        return await this.#sendOn(route, request, timeoutMs)
      } catch (error) {
        const next = await this.#routeAfter(route, error)
        if (next === null) throw error
        this.#route = next
      }
    }
  }

  async #sendOn<Result>(
    route: Route,
    request: S3Request<Result>,
    timeoutMs: number,
  ): Promise<Result> {
    const client =
      this.#clients.get(route) ?? clientFor(route, this.#place.region, this.#credentials)
    this.#clients.set(route, client)
    const timeout = new AbortController()
    const timer = setTimeout(() => timeout.abort(), timeoutMs)
    try {
      const result = await request(client, { abortSignal: timeout.signal })
      this.#wasReached = true
      return result
    } catch (error) {
      this.#wasReached ||= isFromService(error)
      throw timeout.signal.aborted ? stallError(timeoutMs) : error
    } finally {
      clearTimeout(timer)
    }
  }

  /** Each change happens once, so the search ends. @returns null if no other route would help */
  async #routeAfter(route: Route, error: unknown): Promise<Route | null> {
    const { endpoint, bucket } = this.#place
    if (isUnknownCa(error) && route.trust === 'node') return { ...route, trust: 'host' }
    if (needsVirtualHost(error) && route.bucketUrl === `${endpoint}/${bucket}`) {
      const bucketUrl = endpoint.replace('://', `://${bucket}.`)
      const isAddress = /^[\d.]+$|^\[/.test(new URL(endpoint).hostname)
      return isAddress ? null : { ...route, bucketUrl }
    }
    if (route.proxy === null || this.#wasReached) return null
    // Release 1.2.0 used no proxy, so a host may name one that does not reach its storage.
    const direct = await this.#ifResponds({ ...route, proxy: null })
    if (direct === null) return null
    process.stderr.write(
      `WARNING: ${this.explain(error).message}. Connecting without the proxy; add ${new URL(endpoint).hostname} to NO_PROXY\n`,
    )
    return direct
  }

  /** @returns the route, with the CAs that it needs; null if the service does not respond on it */
  async #ifResponds(route: Route): Promise<Route | null> {
    try {
      await this.#sendOn(route, this.#listOne, DIRECT_TIMEOUT_MS)
      return route
    } catch (error) {
      if (isUnknownCa(error) && route.trust === 'node') {
        return this.#ifResponds({ ...route, trust: 'host' })
      }
      return isFromService(error) ? route : null
    }
  }

  /** On the bucket's own host, an upload with the bucket in its path would succeed, under the wrong key. A listing fails. */
  async #tryBucketHost(timeoutMs: number): Promise<void> {
    try {
      await this.#sendAdapting(this.#listOne, timeoutMs)
    } catch (error) {
      if (!isFromService(error) || this.explain(error).isTransient) throw error
      const route = { ...this.#route, bucketUrl: this.#place.endpoint }
      await this.#sendOn(route, this.#listOne, timeoutMs).catch(second => {
        throw this.explain(second).isTransient ? second : error
      })
      this.#route = route
    }
    this.#mayBeBucketHost = false
  }

  readonly #listOne: S3Request<unknown> = (client, options) => {
    const { bucket, prefix } = this.#place
    const input = { Bucket: bucket, Prefix: prefix && `${prefix}/`, Delimiter: '/', MaxKeys: 1 }
    return client.send(new ListObjectsV2Command(input), options)
  }
}

export function stallError(timeoutMs: number): Error {
  return new Error(`no response in ${Math.round(timeoutMs / 1000)} s`)
}

/** A proxy's own error page has no code of S3. */
function isFromService(error: unknown): boolean {
  return Boolean(responseOf(error)?.code)
}
