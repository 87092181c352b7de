/**
 * Remembers the results of the agent's test connections to failing backends, so that `site logs`
 * can say why nginx could not connect. nginx's log looks the same for a refused connection, a
 * missing route and a failed TLS handshake. The health monitor makes its test connections through
 * `probe`, and cause.ts gets the result that is closest to a request's time.
 *
 * A `ConnectCheck` is such a result, and a `Probe` is the function that makes one test connection.
 */
import type { Catalog } from '../catalog.ts'
import type { Tally } from '../collect/tally.ts'
import type { Probe } from '../health/server-failures.ts'

/** A run of test connections with the same result, between two times in Unix milliseconds. */
export interface ConnectCheck {
  readonly passed: boolean
  readonly detail: string
  readonly from: number
  to: number
}

/**
 * A test connection is used to explain a request only if the two are at most this far apart in
 * time. That is a little more than the 20 s between two tests on an edge.
 */
const VALID_MS = 25_000
/** The maximum number of results that are kept for one backend. */
const RESULTS_MAX = 8
const BACKENDS_MAX = 1_000
/** The maximum number of test connections that one call of `add` starts. */
const FIRST_CHECKS_MAX = 20

export class ConnectChecks {
  readonly #probe: Probe
  readonly #clock: { wallMs(): number }
  /**
   * The results of each address, the oldest first. The most recently checked backend is last in the
   * map.
   */
  readonly #results = new Map<string, ConnectCheck[]>()
  /** The addresses that are being checked now. */
  readonly #running = new Set<string>()

  constructor(probe: Probe, clock: { wallMs(): number }) {
    this.#probe = probe
    this.#clock = clock
  }

  /** Tests a connection to the address, and records the result. */
  readonly probe: Probe = async address => {
    this.#running.add(address)
    const result = await this.#probe(address)
    this.#running.delete(address)
    this.#record(address, result)
    return result
  }

  /**
   * Takes the traffic of one second, and at once tests each backend that has failed and has no
   * recent result. The monitor would test the backend only a few seconds later. By then, `site logs
   * --follow` would have printed the request without its cause.
   */
  add({ second, pools }: Tally, catalog: Catalog): void {
    const now = this.#clock.wallMs()
    if (now - 1000 * second > VALID_MS) return

    // `side` is the pool to which nginx sent the requests, and `servers` has the counts of its backends. `failed`
    // counts a backend's attempts without a response. Only backends that the stored pool lists are tested.
    const failed = pools.flatMap(({ side, servers }) =>
      (catalog.pools.get(side)?.servers ?? []).flatMap(({ address }) =>
        address !== null && servers.get(address)?.failed ? address : [],
      ),
    )

    const unchecked = [...new Set(failed)].filter(address => {
      const checkedAt = this.#results.get(address)?.at(-1)?.to ?? 0
      return now - checkedAt > VALID_MS && !this.#running.has(address)
    })
    for (const address of unchecked.slice(0, FIRST_CHECKS_MAX)) void this.probe(address)
  }

  /**
   * Returns the first result after `time`, or else the last one before it. Returns null if no
   * result is close enough.
   */
  at(address: string, time: number): ConnectCheck | null {
    const near = (this.#results.get(address) ?? []).filter(
      ({ from, to }) => time >= from - VALID_MS && time <= to + VALID_MS,
    )
    return near.find(({ to }) => to >= time) ?? near.at(-1) ?? null
  }

  #record(address: string, { passed, detail }: Awaited<ReturnType<Probe>>): void {
    const now = this.#clock.wallMs()
    const results = this.#results.get(address) ?? []
    const last = results.at(-1)
    const isSame = last?.passed === passed && last.detail === detail && now - last.to <= VALID_MS
    if (isSame) last.to = now
    else results.push({ passed, detail, from: now, to: now })

    // Move the address to the end of the map. If the map is too large, drop its first address.
    this.#results.delete(address)
    this.#results.set(address, results.slice(-RESULTS_MAX))
    const [oldest = ''] = this.#results.keys()
    if (this.#results.size > BACKENDS_MAX) this.#results.delete(oldest)
  }
}
