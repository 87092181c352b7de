/** S3-compatible storage. Requests go to the endpoint only: no redirect is followed, and no credentials are looked up. */
import { S3mini, type UploadPart } from 's3mini'
import { messageOf } from '../../../lib/error-message.ts'
import type { Credentials, Listed, Place, Storage } from './storage.ts'

type Bucket = Extract<Place, { kind: 's3' }>

/** S3 takes 10,000 parts, so a file may have 78 GiB. Some services need parts of equal size. */
const PART_BYTES = 8 * 2 ** 20
const PAGE_NAMES = 1_000
/** How long a request may make no progress. One with a body gets more time, for a link of 1 Mbit/s. */
const STALL_MS = 15_000
const BYTES_PER_MS = 125

export class S3Storage implements Storage {
  readonly #place: Bucket
  readonly #client: S3mini
  readonly #prefix: string

  constructor(place: Bucket, credentials: Credentials) {
    const { endpoint, bucket, region, prefix } = place
    this.#place = place
    this.#prefix = prefix === '' ? '' : `${prefix}/`
    this.#client = new S3mini({
      ...credentials,
      endpoint: `${endpoint}/${bucket}`,
      region,
      fetch: send,
    })
  }

  put(path: string, content: AsyncIterable<Uint8Array>): Promise<void> {
    return this.#explained(this.#upload(this.#prefix + path, partsOf(content)))
  }

  async *get(path: string): AsyncGenerator<Uint8Array> {
    const response = await this.#explained(this.#client.getObjectResponse(this.#prefix + path))
    if (!response?.body) throw new Error(`the bucket has no file ${this.#prefix}${path}`)
    try {
      yield* response.body
    } catch (error) {
      throw this.#explain(error)
    }
  }

  async *list(folder: string, after = ''): AsyncGenerator<Listed> {
    const prefix = this.#prefix + folder
    const query = { delimiter: '/', ...(after !== '' && { 'start-after': prefix + after }) }
    let token: string | undefined
    do {
      const page = await this.#explained(
        this.#client.listObjectsPaged('/', prefix, PAGE_NAMES, token, query),
      )
      if (!page) throw new Error(`${this.#place.endpoint} has no bucket ${this.#place.bucket}`)
      yield* (page.objects ?? [])
        .map(({ Key, Size }) => ({ name: Key.slice(prefix.length), bytes: Size }))
        .filter(({ name }) => name > after)
        .sort((a, b) => (a.name < b.name ? -1 : 1))
      token = page.nextContinuationToken
    } while (token)
  }

  async remove(path: string): Promise<void> {
    await this.#client.deleteObject(this.#prefix + path).catch(error => {
      if (Object(error).status !== 404) throw this.#explain(error)
    })
  }

  async #upload(key: string, parts: AsyncIterable<Buffer>): Promise<void> {
    const client = this.#client
    const sent: UploadPart[] = []
    let id: string | null = null
    try {
      for await (const part of parts) {
        if (id === null && part.length < PART_BYTES) return void (await client.putObject(key, part))
        id ??= await client.getMultipartUploadId(key)
        if (part.length > 0) sent.push(await client.uploadPart(key, id, part, sent.length + 1))
      }
      if (id !== null) await client.completeMultipartUpload(key, id, sent)
    } catch (error) {
      if (id !== null) await client.abortMultipartUpload(key, id).catch(() => null)
      throw error
    }
  }

  #explained<Result>(request: Promise<Result>): Promise<Result> {
    return request.catch(error => {
      throw this.#explain(error)
    })
  }

  #explain(error: unknown): Error {
    const { endpoint, bucket } = this.#place
    const { status, body } = Object(error) as { status?: number; body?: string }
    if (status === undefined) {
      let cause = error
      while (Object(cause).cause instanceof Error) cause = Object(cause).cause
      return new Error(`${endpoint}: ${messageOf(cause).trim() || Object(cause).code}`)
    }
    // Only these fields: others repeat the access key.
    const field = (name: string) => new RegExp(`<${name}>([\\w-]{1,64})<`).exec(body ?? '')?.[1]
    const code = field('Code') ?? ''
    const hint = status < 400 ? WRONG_REGION : HINTS[code]
    const region = field('Region') === undefined ? '' : ` (it is ${field('Region')})`
    const reply = `${endpoint} responds ${`${status} ${code}`.trim()} for the bucket ${bucket}`
    return new Error(hint === undefined ? reply : `${reply}: ${hint}${region}`)
  }
}

const WRONG_REGION = 'check the region and the endpoint'
const HINTS: Readonly<Record<string, string>> = {
  AccessDenied: 'the access key needs the rights to list, get, put and delete',
  AuthorizationHeaderMalformed: WRONG_REGION,
  InvalidAccessKeyId: 'check the access key',
  NoSuchBucket: 'create the bucket first',
  RequestTimeTooSkewed: 'check the clock of this host',
  SignatureDoesNotMatch: 'check the secret key',
}

/** Parts of `PART_BYTES`, and then the rest, which may be empty. */
async function* partsOf(content: AsyncIterable<Uint8Array>): AsyncGenerator<Buffer> {
  let held: Uint8Array[] = []
  let bytes = 0
  for await (const chunk of content) {
    held.push(chunk)
    for (bytes += chunk.length; bytes >= PART_BYTES; bytes -= PART_BYTES) {
      const all = Buffer.concat(held)
      held = [all.subarray(PART_BYTES)]
      yield all.subarray(0, PART_BYTES)
    }
  }
  yield Buffer.concat(held)
}

/** `fetch` that gives up when the server stalls, before the response or within it. */
const send: typeof fetch = async (url, request) => {
  const stalled = new AbortController()
  const within = async <Result>(ms: number, step: Promise<Result>): Promise<Result> => {
    const giveUp = () => stalled.abort(new Error(`no response in ${Math.round(ms / 1000)} s`))
    const timer = setTimeout(giveUp, ms)
    return step.finally(() => clearTimeout(timer))
  }
  const bytes = request?.body instanceof Uint8Array ? request.body.length : 0
  const response = await within(
    STALL_MS + bytes / BYTES_PER_MS,
    fetch(url, { ...request, redirect: 'manual', signal: stalled.signal }),
  )
  const reader = response.body?.getReader()
  if (reader === undefined) return response
  const body = new ReadableStream<Uint8Array>({
    async pull(controller) {
      const { done, value } = await within(STALL_MS, reader.read())
      if (done) controller.close()
      else controller.enqueue(value)
    },
    cancel: reason => reader.cancel(reason),
  })
  return new Response(body, response)
}
