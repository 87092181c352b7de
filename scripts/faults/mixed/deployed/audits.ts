/** Checks the accounts, timers and migrations of machines/database.ts: on any node during the run, and on each at its end. */

import { poll } from '../../../lib/until.ts'
import type { Agents } from '../agents.ts'
import { Client, type ClientContext } from '../clients.ts'
import { ENGINE_PATH } from './counters.ts'
import { ARCHIVED, type Audit, TOTAL } from './machines/books.ts'

const PAUSE_MS = 200
/** For the last timers, whose attempts the faults may have ended several times. */
const SETTLED_MS = 90_000

export interface AuditFigures {
  readonly audits: number
  /** those that have taken effect */
  readonly timers: number
}

export function faultsOf({ sum, unexplained, timersExtra, version, migrated }: Audit): string[] {
  const faults: string[] = []
  if (sum !== TOTAL) faults.push(`the sum of the accounts is off by ${sum - TOTAL}`)
  if (unexplained > 0) faults.push('balances do not follow from the transfers')
  if (timersExtra > 0) faults.push('timers have taken effect too often')
  // A deployment that was held up may bring an earlier version back, which keeps the schema.
  if (migrated.length < version || migrated.some((each, at) => each !== at + 1))
    faults.push(`version ${version} sees the migrations ${migrated}`)
  return faults
}

export class Audits {
  readonly figures = { audits: 0, timers: 0 }
  readonly #context: ClientContext
  readonly #agents: Agents
  readonly #reported = new Set<string>()

  constructor(context: ClientContext, agents: Agents) {
    this.#context = context
    this.#agents = agents
  }

  start(): Promise<void>[] {
    const client = new Client(this.#context, 'auditor', PAUSE_MS)
    const audit = async (): Promise<void> => {
      const { status, body, url } = await client.read(`${ENGINE_PATH}/audit?stale`)
      if (status === 200) this.#judge(url, body)
    }
    return [client.repeat(audit)]
  }

  /** Waits until each node has the effects of all timers, and has repaired its file. */
  async settle(): Promise<void> {
    const { hosts, cluster } = this.#agents
    // Only clocks that were ahead make a timer due later than this.
    const dueByMs = Date.now() + SETTLED_MS / 2
    const settling = hosts.map(async node => {
      const agent = cluster.agent(node)
      const ask = (query: string) => agent.get(`${ENGINE_PATH}/${query}?consistent`)
      let lack = ''
      const isSettled = async (): Promise<boolean> => {
        const audit = await ask('audit')
        const archive = await ask('archive')
        if (audit.status !== 200) lack = `no audit: ${audit.status} ${audit.body.slice(0, 200)}`
        else if ((this.#judge(node.id, audit.body).nextDueMs ?? dueByMs) < dueByMs)
          lack = 'timers without an effect'
        else lack = archive.body.includes(ARCHIVED) ? '' : `a damaged archive: ${archive.body}`
        // A run that has failed need not wait.
        return lack === '' || this.#reported.size > 0
      }
      if ((await poll(isSettled, SETTLED_MS)) === null)
        this.#context.ledger.violation(`${node.id} has ${lack}`)
    })
    await Promise.all(settling)
  }

  #judge(where: string, body: string): Audit {
    const audit = JSON.parse(body) as Audit
    this.figures.audits++
    this.figures.timers = Math.max(this.figures.timers, audit.timersDone)
    for (const fault of faultsOf(audit)) {
      if (!this.#reported.has(fault)) this.#context.ledger.violation(`at ${where}, ${fault}`)
      this.#reported.add(fault)
    }
    return audit
  }
}
