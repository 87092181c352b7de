/** Both versions of the SQLite driver on one Node.js, each in a cluster of its own. */

import { join } from 'node:path'
import { buildWithDriver } from '../../../lib/other-builds.ts'
import { driverVersionIn, newestNode } from '../../../lib/other-drivers.ts'
import type { Job } from '../../load/job.ts'
import type { Session } from '../../session.ts'
import type { Part } from '../part.ts'
import { Accounts, DEPOSIT, PATH, SITE_JOBS } from './accounts.ts'
import { inTurns, loadText, type Options, Rows } from './rows.ts'

const JOBS: Readonly<Record<string, Partial<Job>>> = {
  'writes/s of keys': {},
  'commands/s of a machine': { post: DEPOSIT },
  'queries/s of a machine': { ...SITE_JOBS.queries, get: { path: `${PATH}/balance` } },
}

export async function measureDrivers(session: Session, options: Options): Promise<Part> {
  const node = newestNode()
  if (typeof node === 'string') throw new Error(`no newer Node.js, so set TEST_NODE: ${node}`)
  const start = async (major: 12 | 13, basePort: number) => {
    const build = buildWithDriver(join(session.directory, `driver-${major}`), major, node)
    const accounts = await Accounts.startSmall(session, options, { build, basePort })
    return { accounts, version: driverVersionIn(build) }
  }
  const older = await start(12, session.basePort)
  const newer = await start(13, session.basePort + 300)

  const rows = new Rows()
  for (const [what, job] of Object.entries(JOBS)) {
    const loads = { newer: newer.accounts.load(job), older: older.accounts.load(job) }
    const rates = await inTurns(options, loads)
    rows.addRatio(`${what}, 13 against 12`, rates.newer, rates.older)
  }
  const drivers = `better-sqlite3 ${newer.version} and ${older.version} on Node.js ${node.version}`
  return { ...rows.report(), method: `${loadText(options)}; ${drivers}` }
}
