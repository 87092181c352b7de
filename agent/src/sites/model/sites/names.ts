/** Which HTTP site gets the requests for a name, as in nginx: the exact name, else the longest wildcard. */
import { namesOf } from './parts.ts'
import type { Site } from './site.ts'
import { isStream } from './streams.ts'

export class SiteNames {
  readonly #sites = new Map<string, string>()

  constructor(sites: Iterable<readonly [string, Pick<Site, 'aliases' | 'tcp' | 'udp'>]>) {
    for (const [id, site] of sites)
      for (const name of isStream(site) ? [] : namesOf(id, site)) this.#sites.set(name, id)
  }

  siteOf(host: string): string | undefined {
    const labels = host.split('.')
    const wildcards = labels.map((_, at) => ['*', ...labels.slice(at + 1)].join('.'))
    return [host, ...wildcards].map(name => this.#sites.get(name)).find(Boolean)
  }
}
