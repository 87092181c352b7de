/** What the visitors of a site notice of a careless one. */

import { until } from '../../../lib/until.ts'
import { succeeds } from '../../client.ts'
import { thousands } from '../../figures.ts'
import { type Job, type JobResult, loopback } from '../../load/job.ts'
import type { Session } from '../../session.ts'
import type { Part } from '../part.ts'
import { Accounts, ADDRESSES, SITE, SITE_JOBS } from './accounts.ts'
import { DISTURBANCES, type Disturbance, Visitor } from './disturbances.ts'
import { atMost, type Load, type Options, Rows } from './rows.ts'

const DATABASE_MIB = 16
const WAIT_MS_MAX = 2_500
/** For each kind of load, in multiples of `--seconds`. */
const WARM_UP = 10

const KINDS = ['commands', 'queries'] as const
type Kind = (typeof KINDS)[number]

/** A cluster that publishes the state machine. */
class Site {
  readonly #accounts: Accounts
  readonly #port: number

  constructor(accounts: Accounts, port: number) {
    this.#accounts = accounts
    this.#port = port
  }

  static async start(session: Session, options: Options): Promise<Site> {
    const accounts = await Accounts.startSmall(session, options)
    await accounts.deployNext(['--max-state', `${DATABASE_MIB}`])
    return new Site(accounts, await accounts.publish())
  }

  /** After an election, the clients would be those of a follower. */
  async requireSameLeader(): Promise<void> {
    const { sitePorts } = await this.#accounts.leader()
    if (sitePorts?.http !== this.#port) throw new Error('the leader has changed')
  }

  alone(kind: Kind): Load {
    return this.#accounts.load(this.#job(kind))
  }

  /** The measurement has no warm-up, so that it includes the visitor's first requests. */
  async beside(
    kind: Kind,
    disturb: Disturbance,
    seconds: number,
  ): Promise<JobResult & { evidence: string }> {
    const extent = { kind: 'timed', warmUpMs: 0, measureMs: seconds * 1_000 } as const
    const visitor = new Visitor(this.#port)
    try {
      let result!: JobResult
      const evidence = await disturb(visitor, extent.measureMs, async () => {
        result = await this.#accounts.run({ ...this.#job(kind), extent })
      })
      return { ...result, evidence }
    } finally {
      visitor.leave()
      const query = { path: '/balance', headers: { Host: SITE } }
      await until('the site answers again', () => succeeds(this.#port, query))
    }
  }

  #job(kind: Kind): Partial<Job> {
    return { ...SITE_JOBS[kind], endpoint: loopback(this.#port), localAddresses: ADDRESSES }
  }
}

export async function measureVisitors(session: Session, options: Options): Promise<Part> {
  const rows = new Rows()
  const site = await Site.start(session, options)
  for (const kind of KINDS) await site.alone(kind)(WARM_UP * options.seconds)
  for (const [name, disturb] of Object.entries(DISTURBANCES)) {
    await rows.attempt(name, async () => {
      let failed = 0
      let longestMs = 0
      for (const kind of KINDS) {
        const alone = await site.alone(kind)(2 * options.seconds)
        const beside = await site.beside(kind, disturb, options.visitorSeconds)
        await site.requireSameLeader()
        rows.addRatio(`beside ${name}: ${kind}/s`, [beside], [alone], 0.7)
        rows.note(
          `${name}: ${beside.evidence}. First error of the others: ${beside.firstError ?? 'none'}.`,
        )
        failed += beside.errors + beside.unanswered
        longestMs = Math.max(longestMs, beside.longestWaitMs)
      }
      rows.add('failed requests', [thousands(failed)], atMost(0, failed))
      rows.add('longest wait, ms', [thousands(longestMs)], atMost(WAIT_MS_MAX, longestMs))
    })
  }
  const method = `3 nodes; ${options.concurrency} clients of the leader's nginx; once for ${options.visitorSeconds} s; ${ADDRESSES.length} addresses`
  return { ...rows.report(), method }
}
