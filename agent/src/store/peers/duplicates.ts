import type { NodeId } from '../../raft/types.ts'
import type { Duplicate } from './transport.ts'

/** An agent that is refused or displaced connects again within a second, so one that is silent for this long is gone. */
const WINDOW_MS = 15_000
/**
 * How many sightings within the window make a report. A peer's connection is also displaced after a network failure, but only
 * when the peer has waited for several pings.
 */
const SIGHTINGS_NEEDED: Readonly<Record<Duplicate['kind'], number>> = {
  clone: 5,
  'other-data': 1,
  'same-id': 1,
}
/** The hosts in one report. */
const HOSTS_MAX = 3

interface Sighting {
  readonly at: number
  readonly hosts: readonly string[]
}

/** Remembers recent sightings of a second agent that uses the name of a member. They are only reported, and exclude nobody. */
export class Duplicates {
  readonly #now: () => number
  readonly #isMember: (id: NodeId) => boolean
  /** the newest sightings, by kind and name */
  readonly #sightings = new Map<
    string,
    Omit<Duplicate, 'hosts'> & { sightings: readonly Sighting[] }
  >()

  /** @param isMember true for this node too. Other names are not remembered, since anybody can invent them */
  constructor(now: () => number, isMember: (id: NodeId) => boolean) {
    this.#now = now
    this.#isMember = isMember
  }

  /** @param addresses `host:port` of the connections */
  note(kind: Duplicate['kind'], id: NodeId, addresses: readonly string[]): void {
    if (!this.#isMember(id)) return
    const key = `${kind} ${id}`
    const hosts = addresses.map(address => address.replace(/^::ffff:|:\d+$/g, ''))
    const sightings = [...(this.#sightings.get(key)?.sightings ?? []), { at: this.#now(), hosts }]
    this.#sightings.set(key, { kind, id, sightings: sightings.slice(-SIGHTINGS_NEEDED.clone) })
  }

  /** The agent that was refused may be this one, which the cluster has added since. If not, it will connect again. */
  onAccepted(id: NodeId): void {
    this.#sightings.delete(`other-data ${id}`)
  }

  /** Forgets the names that have left the cluster: they may come back as other nodes. */
  recheckMembership(): void {
    for (const [key, { id }] of this.#sightings)
      if (!this.#isMember(id)) this.#sightings.delete(key)
  }

  current(): Duplicate[] {
    const since = this.#now() - WINDOW_MS
    return [...this.#sightings.values()].flatMap(({ kind, id, sightings }) => {
      const recent = sightings.filter(({ at }) => at > since)
      if (recent.length < SIGHTINGS_NEEDED[kind]) return []
      const hosts = [...new Set(recent.flatMap(sign => sign.hosts))].sort().slice(0, HOSTS_MAX)
      return [{ kind, id, hosts }]
    })
  }
}
