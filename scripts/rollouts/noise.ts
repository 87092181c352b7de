/** Traffic that is as untidy as that of real visitors, whatever the rules are. Seeded; for real gateways and for the judge alone. */
import { Prng } from '../../agent/src/lib/pure/prng.ts'

/** What a visitor asks the backend for. */
export interface Visit {
  readonly status: number
  readonly ms: number
}

/** How often something begins, for each second, and how many seconds it lasts at most. */
const EVENTS = {
  /** all gateways: a third of the requests fails */
  outage: { chance: 1 / 120, seconds: 20 },
  /** all gateways: five times as slow */
  slowness: { chance: 1 / 120, seconds: 30 },
  /** one gateway: three times its requests on top, all 404 */
  scanner: { chance: 1 / 150, seconds: 40 },
  /** one gateway: half of the requests fail */
  hiccup: { chance: 1 / 150, seconds: 2 },
} as const

export class Noise {
  readonly #random: Prng
  readonly #rates: readonly number[]
  /** the second at which a disturbance ends, by its kind and gateway */
  readonly #until = new Map<string, number>()
  #second = 0

  /** @param rate requests a second at an average gateway; the busiest has three times those of the quietest */
  constructor(seed: number, gateways: number, rate: number) {
    this.#random = new Prng(seed)
    this.#rates = Array.from({ length: gateways }, () => rate * (0.5 + this.#chance()))
  }

  /** The visits of the next second, for each gateway. */
  next(): Visit[][] {
    const wave = 1 + 0.4 * Math.sin(this.#second++ / 20)
    const isOut = this.#lasts('outage')
    const isSlow = this.#lasts('slowness')
    return this.#rates.map((rate, at) => {
      const errors = Math.max(this.#lasts('hiccup', at) ? 0.5 : 0.005, isOut ? 0.33 : 0)
      // The first gateway is far from the servers.
      const ms = (isSlow ? 25 : 5) + (at === 0 ? 60 : 0)
      const count = Math.floor(rate * wave * (0.4 + 1.2 * this.#chance()) + this.#chance())
      const scans = this.#lasts('scanner', at) ? Math.ceil(3 * rate) : 0
      return [
        ...Array.from({ length: count }, () => this.#visit(errors, ms)),
        ...Array.from({ length: scans }, () => ({ status: 404, ms })),
      ]
    })
  }

  #visit(errors: number, usualMs: number): Visit {
    const ms = Math.round(usualMs * (0.5 - Math.log(1 - this.#chance())))
    const lot = this.#chance()
    if (this.#chance() < errors) return { status: 500, ms }
    if (lot < 0.05) return { status: 404, ms }
    return { status: lot < 0.12 ? 302 : 200, ms }
  }

  #lasts(event: keyof typeof EVENTS, gateway = -1): boolean {
    const key = `${event} ${gateway}`
    const { chance, seconds } = EVENTS[event]
    if (this.#chance() < chance) this.#until.set(key, this.#second + seconds * this.#chance())
    return this.#second <= (this.#until.get(key) ?? -1)
  }

  #chance(): number {
    return this.#random.between(0, 999_999) / 1_000_000
  }
}
