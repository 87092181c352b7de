/** Versions of keys, below the prefixes for which an operator has turned them on. */
import { type Content, checkKey, contentOf, type Query } from './encoding.ts'
import { expectSuccess } from './errors.ts'
import { bodyOf, type Requests, type WriteOptions } from './requests.ts'
import type { CallOptions } from './sender.ts'

/** A log index, such as the `index` of a write or of a version, or a time. */
export type Moment = number | Date

export interface PastEntry extends Content {
  readonly key: string
}

export interface KeyVersion {
  /** the log entry that wrote it */
  readonly index: number
  /** null: it is older than the kept versions */
  readonly time: Date | null
  readonly cause: 'write' | 'expiry' | 'session-end' | 'rollback' | null
  /** as the cluster has verified it */
  readonly author: {
    readonly kind: 'token' | 'user' | 'agent' | 'cluster' | 'unknown'
    readonly name: string
    readonly host?: string
  } | null
  readonly message: string | null
  /** null: the key was deleted */
  readonly content: Content | null
}

export interface VersionsOptions extends CallOptions {
  /** Default: 20; at most 1,000. */
  readonly limit?: number | undefined
  /** `next` of the page before */
  readonly before?: number | null | undefined
}

export interface RolledBack {
  /** the rollback's own log entry; a rollback to the index before it takes it back */
  readonly index: number
  /** skip: keys that a session has locked, or had locked then */
  readonly counts: Readonly<Record<'add' | 'replace' | 'remove' | 'skip', number>>
}

interface VersionJson extends Pick<KeyVersion, 'index' | 'cause'> {
  readonly time: string | null
  readonly author?: KeyVersion['author']
  readonly message?: string
  readonly value: string | null
  readonly flags: string
}

export class Versions {
  readonly #requests: Requests

  constructor(requests: Requests) {
    this.#requests = requests
  }

  /** The versions of a key, the newest first. `next` is null on the last page. */
  async log(
    key: string,
    options: VersionsOptions = {},
  ): Promise<{ readonly versions: readonly KeyVersion[]; readonly next: number | null }> {
    const query = { limit: options.limit, before: options.before ?? undefined }
    type Page = { versions: VersionJson[]; next: number | null }
    const { versions, next } = await this.#read<Page>('log', key, query, options)
    return { versions: versions.map(versionOf), next }
  }

  /** A key as it was; null if it did not exist. @throws ClientError `COMPACTED` if the versions do not go back that far */
  async get(key: string, at: Moment, options: CallOptions = {}): Promise<PastEntry | null> {
    return (await this.#past(key, { at: textOf(at) }, options))[0] ?? null
  }

  /** All keys with a prefix as they were, in byte order; at most 16 MiB. */
  list(prefix: string, at: Moment, options: CallOptions = {}): Promise<readonly PastEntry[]> {
    return this.#past(prefix, { at: textOf(at), recurse: true }, options)
  }

  /** Makes all keys with a prefix what they were, in one atomic write. */
  async rollback(prefix: string, to: Moment, options: WriteOptions = {}): Promise<RolledBack> {
    const request = { ...options, json: { prefix, to: textOf(to) } }
    const answer = await this.#requests.send('POST', '/v1/versions/rollback', request)
    const done = bodyOf<RolledBack>(expectSuccess(answer))
    // A follower that has forwarded the request names its own index.
    this.#requests.index = Math.max(this.#requests.index, done.index)
    return done
  }

  async #past(key: string, query: Query, options: CallOptions): Promise<PastEntry[]> {
    type Past = { keys: { key: string; value: string; flags: string }[] }
    const { keys } = await this.#read<Past>('kv', key, query, options)
    return keys.map(row => Object.assign(contentOf(row.value, row.flags), { key: row.key }))
  }

  async #read<Reply>(
    route: string,
    key: string,
    query: Query,
    options: CallOptions,
  ): Promise<Reply> {
    const path = `/v1/versions/${route}/${encodeURIComponent(checkKey(key))}`
    return bodyOf(
      expectSuccess(await this.#requests.send('GET', path, { ...options, query }, true)),
    )
  }
}

function textOf(moment: Moment): number | string {
  return moment instanceof Date ? moment.toISOString() : moment
}

function versionOf(json: VersionJson): KeyVersion {
  const { index, time, cause, author = null, message = null, value, flags } = json
  const content = value === null ? null : contentOf(value, flags)
  return { index, time: time === null ? null : new Date(time), cause, author, message, content }
}
