/**
 * Sends the S3 requests of backups to one bucket, and finds the route on which the service accepts
 * them. A route is the bucket's URL (path style or virtual-hosted style) and the proxy, if any. The
 * first attempt uses path style and the proxy from the environment. Depending on the error, later
 * attempts switch to virtual-hosted style or bypass the proxy. No redirect is followed.
 *
 * Because the route is detected, it needs no setting in the schedule and no option in a restore.
 */
import {
  ListObjectsV2Command,
  type ListObjectsV2CommandInput,
  type ListObjectsV2Output,
  type S3Client,
} from '@aws-sdk/client-s3'
import { proxyFor } from '../../lib/os/proxy.ts'
import { isUnknownCa } from '../../lib/os/trusted-roots.ts'
import { createS3Client, type Route } from './s3-client.ts'
import { errorResponseOf, NonS3Response, needsVirtualHost, storageErrorFor } from './s3-errors.ts'
import type { Bucket, Credentials, StorageError } from './storage.ts'

export type S3Request<Result> = (
  client: S3Client,
  options: { readonly abortSignal: AbortSignal },
) => Promise<Result>

/** The timeout for testing whether the endpoint responds without the proxy. */
const DIRECT_TIMEOUT_MS = 2_000
/**
 * The pause between two tests without the proxy. Behind a firewall, each test lasts until its
 * timeout.
 */
const DIRECT_PAUSE_MS = 10_000

export class S3Connection {
  /** The backup location: endpoint, region, bucket and key prefix. */
  readonly #place: Bucket
  readonly #credentials: Credentials
  readonly #warn: (warning: string) => void
  readonly #clients = new WeakMap<Route, S3Client>()
  #route: Route
  /**
   * True if the endpoint's host name begins with the bucket's name, and `#tryBucketHost` has not
   * tested the endpoint yet. For the bucket `backups`, the endpoint `backups.example.com` may be
   * the bucket's virtual host, or an ordinary endpoint with a similar name.
   */
  #mayBeBucketHost: boolean
  /** Whether any request has reached the service. */
  #wasReached = false
  /** The earliest time for the next test without the proxy, on the clock of `performance.now`. */
  #directNotBefore = 0

  constructor(place: Bucket, credentials: Credentials, warn: (warning: string) => void) {
    const { endpoint, bucket } = place
    this.#place = place
    this.#credentials = credentials
    this.#warn = warn
    this.#route = { bucketUrl: `${endpoint}/${bucket}`, proxy: proxyFor(endpoint, warn) }
    this.#mayBeBucketHost = new URL(endpoint).hostname.startsWith(`${bucket}.`)
  }

  /**
   * Sends a request. After an error, the request is repeated only if another route may succeed.
   * @throws StorageError
   */
  async send<Result>(request: S3Request<Result>, timeoutMs: number): Promise<Result> {
    try {
      if (this.#mayBeBucketHost) await this.#tryBucketHost(timeoutMs)
      return await this.#sendAdapting(request, timeoutMs)
    } catch (error) {
      throw this.toStorageError(error)
    }
  }

  /** Turns an error of the client into a `StorageError` with advice for the operator. */
  toStorageError(error: unknown): StorageError {
    return storageErrorFor(error, {
      endpoint: this.#place.endpoint,
      bucket: this.#place.bucket,
      accessKeyId: this.#credentials.accessKeyId,
      proxy: this.#route.proxy,
      wasReached: this.#wasReached,
    })
  }

  /** Sends a request, and repeats it on another route if the error calls for one. */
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
      this.#clients.get(route) ?? createS3Client(route, this.#place.region, this.#credentials)
    this.#clients.set(route, client)
    const timeout = new AbortController()
    const timer = setTimeout(() => timeout.abort(), timeoutMs)
    try {
      const result = await request(client, { abortSignal: timeout.signal })
      this.#wasReached = true
      return result
    } catch (error) {
      this.#wasReached ||= isFromService(error)
      // The next client reads the trusted roots again, so a CA that the operator adds needs no restart.
      if (isUnknownCa(error)) this.#clients.delete(route)
      throw timeout.signal.aborted ? stallError(timeoutMs) : error
    } finally {
      clearTimeout(timer)
    }
  }

  /**
   * Returns the route to try after an error, or null if no other route would help. Each change of
   * route happens only once, so the search ends.
   */
  async #routeAfter(route: Route, error: unknown): Promise<Route | null> {
    const { endpoint, bucket } = this.#place
    if (needsVirtualHost(error) && route.bucketUrl === `${endpoint}/${bucket}`) {
      const bucketUrl = endpoint.replace('://', `://${bucket}.`)
      const isAddress = /^[\d.]+$|^\[/.test(new URL(endpoint).hostname)
      return isAddress ? null : { ...route, bucketUrl }
    }
    if (route.proxy === null || this.#wasReached) return null
    // No request through the proxy has reached the service, so a direct connection is tried. Older
    // releases ignored the proxy. A host whose backups worked with those releases may therefore
    // have a proxy that cannot reach the storage.
    const direct = { ...route, proxy: null }
    if (!(await this.#respondsDirectly(direct))) return null
    this.#warn(
      `connecting without the proxy, because it has failed: ${this.toStorageError(error).message}. Repair the proxy, or add ${new URL(endpoint).hostname} to NO_PROXY`,
    )
    return direct
  }

  async #respondsDirectly(direct: Route): Promise<boolean> {
    if (performance.now() < this.#directNotBefore) return false
    const responds = await this.#sendOn(direct, this.#listOne, DIRECT_TIMEOUT_MS).then(
      () => true,
      isFromService,
    )
    if (!responds) this.#directNotBefore = performance.now() + DIRECT_PAUSE_MS
    return responds
  }

  /**
   * Finds out whether the endpoint is already the bucket's virtual host, and if so, removes the
   * bucket from the route's path. The test is a path-style listing, which fails on a virtual host.
   * An upload would be no test: it would succeed, but under the wrong key.
   */
  async #tryBucketHost(timeoutMs: number): Promise<void> {
    try {
      await this.#sendAdapting(this.#listOne, timeoutMs)
    } catch (error) {
      if (!isFromService(error) || this.toStorageError(error).isTransient) throw error
      const route = { ...this.#route, bucketUrl: this.#place.endpoint }
      await this.#sendOn(route, this.#listOne, timeoutMs).catch(secondError => {
        throw this.toStorageError(secondError).isTransient ? secondError : error
      })
      this.#route = route
    }
    this.#mayBeBucketHost = false
  }

  /** A cheap request that tests a route: it lists at most one object. */
  readonly #listOne: S3Request<unknown> = (client, options) => {
    const { bucket, prefix } = this.#place
    const input = { Bucket: bucket, Prefix: prefix && `${prefix}/`, Delimiter: '/', MaxKeys: 1 }
    return listRequest(input)(client, options)
  }
}

/**
 * Returns a request that lists objects, and fails if the response is not a listing. The SDK would
 * treat an empty body or an HTML page as an empty listing. A restore would then find no log files,
 * and silently omit the latest changes.
 */
export function listRequest(input: ListObjectsV2CommandInput): S3Request<ListObjectsV2Output> {
  return async (client, options) => {
    const page = await client.send(new ListObjectsV2Command(input), options)
    const { IsTruncated, Name, KeyCount, Contents, CommonPrefixes } = page
    const fields = [IsTruncated, Name, KeyCount, Contents, CommonPrefixes]
    if (fields.every(field => field === undefined)) throw new NonS3Response()
    return page
  }
}

export function stallError(timeoutMs: number): Error {
  return new Error(`no response in ${Math.round(timeoutMs / 1000)} s`)
}

/** Whether an error comes from the S3 service. A proxy's own error page has no S3 error code. */
function isFromService(error: unknown): boolean {
  return Boolean(errorResponseOf(error)?.code)
}
