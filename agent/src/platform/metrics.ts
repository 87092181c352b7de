/** How features add to `/metrics`. All names start with `raft_nginx_`; units are seconds and bytes, by Prometheus' conventions. */
import { Counter, Gauge, Histogram, type Registry } from 'prom-client'
import { finishInTurns } from '../lib/os/turns.ts'
import type { Histogram as Counts } from '../lib/pure/histogram.ts'
import type { Work } from '../lib/pure/work.ts'

export type Labels = Readonly<Record<string, string>>
/** @param suffix of the name, such as `_bucket` */
export type Sample = readonly [value: number, labels: Labels, suffix?: string]

interface LargeMetric {
  /** without the prefix */
  readonly name: string
  readonly help: string
  readonly type: 'counter' | 'gauge' | 'histogram'
}

interface LabelledMetric {
  /** without the prefix */
  readonly name: string
  readonly help: string
  readonly labels: readonly string[]
}

const PREFIX = 'raft_nginx_'

/** Builds the metrics of one scrape. Scrapes are rare, so requests only have to increment numbers. */
export class Metrics {
  readonly #registry: Registry
  readonly #large: (readonly [LargeMetric, () => Iterable<Sample>])[] = []
  #foreign = ''

  constructor(registry: Registry) {
    this.#registry = registry
  }

  gauge(name: string, help: string, value: number | null): void {
    const gauge = new Gauge(this.#options({ name, help, labels: [] }))
    if (value !== null) gauge.set(value)
  }

  counter(name: string, help: string, value: number): void {
    new Counter(this.#options({ name, help, labels: [] })).inc(value)
  }

  /** One sample for each set of labels. */
  gauges(metric: LabelledMetric, samples: readonly (readonly [number, Labels])[]): void {
    const gauge = new Gauge(this.#options(metric))
    for (const [value, labels] of samples) gauge.set(labels, value)
  }

  counters(metric: LabelledMetric, samples: readonly (readonly [number, Labels])[]): void {
    const counter = new Counter(this.#options(metric))
    for (const [value, labels] of samples) counter.inc(labels, value)
  }

  /** 1 for the current state, 0 for the others. */
  states(metric: LabelledMetric, states: readonly string[], current: string | undefined): void {
    const label = metric.labels[0] ?? 'state'
    this.gauges(
      metric,
      states.map(state => [state === current ? 1 : 0, { [label]: state }]),
    )
  }

  /** Publishes the counts of `lib/pure/histogram.ts`, which costs a request a tenth of prom-client's own histogram. */
  histograms(metric: LabelledMetric, samples: readonly (readonly [Counts, Labels])[]): void {
    const options = this.#options(metric)
    const { name, help } = options
    const values = samples.flatMap(([counts, labels]) => samplesOf(name, counts, labels))
    // The registry calls this method when it writes its text.
    const getForPromString = () => ({ name, help, type: 'histogram', values })
    Object.assign(new Histogram(options), { getForPromString })
  }

  /** For thousands of samples, which prom-client would write without a pause. */
  many(metric: LargeMetric, samples: () => Iterable<Sample>): void {
    this.#large.push([metric, samples])
  }

  /** Adds the `text` of another process. */
  addText(text: string): void {
    this.#foreign += text
  }

  /** In Prometheus' text format. */
  async text(): Promise<string> {
    return `${await this.#registry.metrics()}\n${await finishInTurns(this.#textOfMany())}${this.#foreign}`
  }

  *#textOfMany(): Work<string> {
    let text = ''
    for (const [{ name, help, type }, samples] of this.#large) {
      text += `# HELP ${PREFIX}${name} ${help}\n# TYPE ${PREFIX}${name} ${type}\n`
      for (const [value, labels, suffix = ''] of samples()) {
        text += `${PREFIX}${name}${suffix}{${labelsText(labels)}} ${value}\n`
        yield 0.2
      }
      text += '\n'
    }
    return text
  }

  #options({ name, help, labels }: LabelledMetric) {
    return { name: PREFIX + name, help, labelNames: [...labels], registers: [this.#registry] }
  }
}

function labelsText(labels: Labels): string {
  const escaped = (value: string) => value.replace(/["\\]/g, '\\$&').replaceAll('\n', '\\n')
  return Object.entries(labels)
    .map(([name, value]) => `${name}="${escaped(value)}"`)
    .join()
}

function samplesOf(name: string, counts: Counts, labels: Labels) {
  const { buckets, sum } = counts.view()
  const bounds = buckets.map(({ upTo, count }) => ({
    metricName: `${name}_bucket`,
    labels: { ...labels, le: upTo === Number.POSITIVE_INFINITY ? '+Inf' : String(upTo) },
    value: count,
  }))
  const total = buckets.at(-1)?.count ?? 0
  return [
    ...bounds,
    { metricName: `${name}_sum`, labels, value: sum },
    { metricName: `${name}_count`, labels, value: total },
  ]
}
