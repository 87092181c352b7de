/** A collector, and the sums of its batches as a store would keep them. */
import { Collector, type CollectorOptions } from '../../../src/sites/traffic/collect/collector.ts'
import {
  addCounts,
  type Batch,
  type Counts,
  emptyCounts,
  type Gap,
} from '../../../src/sites/traffic/collect/tally.ts'

const QUIET = { info() {}, warn() {}, error() {} }

export class Counted {
  collector: Collector
  /** false: batches are lost, as in a crash before the next write */
  isStoring = true
  readonly gaps: Gap[] = []
  /** by `SITE`, `POOL>SIDE` and `POOL>SIDE SERVER` */
  readonly counts = new Map<string, Counts>()
  /** by `SITE TEXT`: refusals, paths and addresses */
  readonly texts = new Map<string, number>()
  readonly #options: Pick<CollectorOptions, 'directory' | 'clock'>
  #position: string | null = null

  constructor(options: Pick<CollectorOptions, 'directory' | 'clock'>) {
    this.#options = options
    this.collector = this.start()
  }

  start(): Collector {
    const onBatch = (batch: Batch) => this.isStoring && this.#store(batch)
    this.isStoring = true
    this.collector = new Collector({
      ...this.#options,
      from: this.#position,
      onBatch,
      logger: QUIET,
    })
    return this.collector
  }

  requests(key: string): number {
    return this.counts.get(key)?.requests ?? 0
  }

  #store({ tallies, gaps, position }: Batch): void {
    for (const { sites, pools } of tallies) {
      for (const [name, { counts, refusals, paths, addresses }] of sites) {
        this.#add(name, counts)
        for (const [text, count] of [...refusals, ...paths, ...addresses])
          this.texts.set(`${name} ${text}`, (this.texts.get(`${name} ${text}`) ?? 0) + count)
      }
      for (const { pool, side, counts, backends } of pools) {
        this.#add(`${pool}>${side}`, counts)
        for (const [address, own] of backends) this.#add(`${pool}>${side} ${address}`, own)
      }
    }
    this.gaps.push(...gaps)
    this.#position = position
    this.collector.release(position)
  }

  #add(key: string, counts: Counts): void {
    const sum = this.counts.get(key) ?? emptyCounts()
    addCounts(sum, counts)
    this.counts.set(key, sum)
  }
}
