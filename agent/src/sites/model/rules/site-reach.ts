/** Which sites a rule may concern. The result may name a site in vain, but never leaves one out. */
import { SITE_VARIABLE } from '../sites/own-rules.ts'
import type { CompiledSite, Trigger } from './compiled.ts'

/** Whether the trigger names neither a host nor a site. */
export function isForAllSites(trigger: Trigger): boolean {
  return trigger.host === undefined && siteOf(trigger) === undefined
}

/** Triggers by their hosts. A question takes no longer with more of them. */
export class SiteReach<Item extends Trigger = Trigger> {
  readonly #forAll: Item[] = []
  readonly #withHost: Item[] = []
  readonly #bySite = new Map<string, Item[]>()
  readonly #byHost = new Map<string, Item[]>()
  /** by each wildcard that covers the host */
  readonly #byWildcard = new Map<string, Item[]>()

  constructor(triggers: Iterable<Item>) {
    for (const trigger of triggers) {
      const { host } = trigger
      const site = siteOf(trigger)
      if (site !== undefined) append(this.#bySite, site, trigger)
      else if (host === undefined) this.#forAll.push(trigger)
      else {
        this.#withHost.push(trigger)
        append(this.#byHost, host, trigger)
        for (const wildcard of wildcardsOf(host)) append(this.#byWildcard, wildcard, trigger)
      }
    }
  }

  concerns(site: CompiledSite): boolean {
    return this.#listsOf(site).some(list => list.length > 0)
  }

  triggersOf(site: CompiledSite): Item[] {
    return [...new Set(this.#listsOf(site).flat())]
  }

  #listsOf({ id, names, isCatchAll }: CompiledSite): Item[][] {
    const ofName = (name: string): (Item[] | undefined)[] => [
      ...[name, ...wildcardsOf(name)].map(host => this.#byHost.get(host)),
      this.#byWildcard.get(name),
    ]
    const ofHosts = isCatchAll ? [this.#withHost] : names.flatMap(ofName)
    return [this.#forAll, this.#bySite.get(id), ...ofHosts].filter(list => list !== undefined)
  }
}

function siteOf({ fields = [] }: Trigger): string | undefined {
  return fields.find(([variable]) => variable === SITE_VARIABLE)?.[1]
}

/** `*.b.c` and `*.c` for `a.b.c`. */
function wildcardsOf(host: string): string[] {
  const labels = host.split('.')
  return labels.slice(1).map((_, at) => ['*', ...labels.slice(at + 1)].join('.'))
}

function append<Item>(lists: Map<string, Item[]>, key: string, item: Item): void {
  const list = lists.get(key)
  if (list === undefined) lists.set(key, [item])
  else list.push(item)
}
