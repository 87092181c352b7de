/** What the visitors of a site notice of a careless one, and what that protection costs. */

import { ROOT } from '../../../lib/layout.ts'
import { buildOfCommit, RELEASES } from '../../../lib/other-builds.ts'
import { until } from '../../../lib/until.ts'
import { succeeds } from '../../client.ts'
import { thousands } from '../../figures.ts'
import { type Job, type JobResult, loopback } from '../../load/job.ts'
import { type Session, within } from '../../session.ts'
import type { Part } from '../part.ts'
import { Accounts, ADDRESSES, SITE, SITE_JOBS } from './accounts.ts'
import { DISTURBANCES, type Disturbance, Visitor } from './disturbances.ts'
import { atMost, inTurns, type Load, loadText, type Options, Rows } from './rows.ts'

/** The last release in which all callers stood in one queue. */
const EARLIER = '1.6.0'
const DATABASE_MIB = 16
const WAIT_MS_MAX = 2_500

type Kind = keyof typeof SITE_JOBS

/** A cluster that publishes the module. */
class Site {
  readonly #accounts: Accounts
  readonly #port: number

  constructor(accounts: Accounts, port: number) {
    this.#accounts = accounts
    this.#port = port
  }

  static async start(session: Session, options: Options, build = ROOT): Promise<Site> {
    const accounts = await Accounts.startSmall(session, options, { build })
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
  await rows.attempt(EARLIER, () =>
    within({ ...session, basePort: session.basePort + 300 }, 'earlier', async own => {
      const earlier = await Site.start(own, options, buildOfCommit(RELEASES[EARLIER]))
      const rates = await inTurns(options, {
        commands: site.alone('commands'),
        earlierCommands: earlier.alone('commands'),
        queries: site.alone('queries'),
        earlierQueries: earlier.alone('queries'),
      })
      rows.addRates(
        `alone, against ${EARLIER}: commands/s`,
        rates.commands,
        rates.earlierCommands,
        0.95,
      )
      rows.addRates(
        `alone, against ${EARLIER}: queries/s`,
        rates.queries,
        rates.earlierQueries,
        0.95,
      )
    }),
  )
  for (const [name, disturb] of Object.entries(DISTURBANCES)) {
    await rows.attempt(name, async () => {
      let failed = 0
      let longestMs = 0
      for (const kind of ['commands', 'queries'] as const) {
        const alone = await site.alone(kind)(2 * options.seconds)
        const beside = await site.beside(kind, disturb, options.visitorSeconds)
        await site.requireSameLeader()
        rows.addRates(`beside ${name}: ${kind}/s`, [beside], [alone], 0.7)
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
  const method = `${loadText(options)} against ${EARLIER}, else once for ${options.visitorSeconds} s; ${ADDRESSES.length} addresses`
  return { ...rows.report(), method }
}
