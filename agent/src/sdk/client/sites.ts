/** `client.sites` */

import type { Bodies, Replies } from './api-types.ts'
import { type Call, nullIfMissing, type OperationOptions } from './operations.ts'

type Put = Bodies['PUT /v1/sites/{name}']
type Removal = Bodies['DELETE /v1/sites/{name}']

/** A site as it is written, here and in a file for `raft-nginx apply`. */
export type SiteSpec = Put['spec']
type StoredPath = NonNullable<SiteSpec['paths']>[number] & { readonly path: string }
/** A site as the cluster returns it: each entry of `paths` has its `path`. */
type StoredSpec = Omit<SiteSpec, 'paths'> & { readonly paths?: readonly StoredPath[] | undefined }
export type SiteStatus = Replies['GET /v1/sites']['sites'][number]
export type SiteInfo = Omit<Replies['GET /v1/sites/{name}'], 'spec'> & { readonly spec: StoredSpec }
export type SiteChanged = Omit<Replies['PUT /v1/sites/{name}'], 'before' | 'site'> & {
  readonly before: StoredSpec | null
  readonly site: SiteInfo | null
}
export type SiteOptions = Omit<Put, 'spec'> & OperationOptions

export class Sites {
  readonly #call: Call

  constructor(call: Call) {
    this.#call = call
  }

  /** All sites, with their health. */
  async list(
    { search }: { readonly search?: string } = {},
    options: OperationOptions = {},
  ): Promise<SiteStatus[]> {
    const sites: SiteStatus[] = []
    for (;;) {
      const page = await this.#call(
        'GET /v1/sites',
        { query: { search, offset: sites.length } },
        options,
      )
      sites.push(...page.sites)
      if (page.sites.length === 0 || sites.length >= page.total) return sites
    }
  }

  get(name: string, options: OperationOptions = {}): Promise<SiteInfo | null> {
    return this.#call('GET /v1/sites/{name}', { name }, options).catch(nullIfMissing)
  }

  /** Adds or replaces a site. `lacking` in the result names the gateways that do not serve it yet. */
  set(name: string, spec: SiteSpec, options: SiteOptions = {}): Promise<SiteChanged> {
    const { signal, timeoutMs, repeatable, message, ...rest } = options
    return this.#call('PUT /v1/sites/{name}', { name, json: { ...rest, spec } }, options)
  }

  /** @returns null if there is no such site */
  remove(name: string, options: Removal & OperationOptions = {}): Promise<SiteChanged | null> {
    const { signal, timeoutMs, repeatable, message, force, ...json } = options
    return this.#call('DELETE /v1/sites/{name}', { name, json }, options).catch(nullIfMissing)
  }
}
