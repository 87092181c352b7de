/** A ban every second, each removed later; and requests from the banned addresses to every gateway. */

import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '../../../../agent/src/shared/lib/error-message.ts'
import type { NodePlace } from '../../../lib/layout.ts'
import { poll } from '../../../lib/until.ts'
import { writeRules } from '../../rules/fleet.ts'
import { ask } from '../checks.ts'
import { pagePort } from '../fleet.ts'
import { bannedAddress } from '../rule-sets.ts'
import type { Run } from './run.ts'

const IN_FORCE_MS = 10_000
const LIFE_MS_MAX = 90_000
/** For how many seconds a ban is watched after its removal: longer than the time between two reloads. */
const AFTERLIFE_TURNS = 360
const CHECK_PAUSE_MS = 25

interface Ban {
  readonly address: string
  /** the status that every gateway has given since the last change; null during a change */
  status: 403 | 200 | null
}

export interface BanCounts {
  /** for each ban and each removal: from the request to an agent until all gateways apply it */
  readonly delaysMs: number[]
  bans: number
  checks: number
}

export async function banEverySecond(run: Run, nodes: readonly NodePlace[]): Promise<BanCounts> {
  const counts: BanCounts = { delaysMs: [], bans: 0, checks: 0 }
  const lifeTurns = Math.ceil(Math.min(LIFE_MS_MAX, run.lengthMs / 3) / 1000)
  const watched: Ban[] = []
  /** the last ban and the last removal: no generation has them yet, so a reload could lose them */
  const newest: Ban[] = []

  const statusAt = async (node: NodePlace, { address }: Ban): Promise<number | null> => {
    counts.checks++
    const answer = await ask(pagePort(node), { from: address }).catch(messageOf)
    if (typeof answer !== 'string' && [200, 403].includes(answer.status)) return answer.status
    const what = typeof answer === 'string' ? answer : `status ${answer.status}`
    run.note('lost', `${node.id}, new connection: ${what}`)
    return null
  }

  const change = async (ban: Ban, status: 403 | 200, agent: NodePlace): Promise<void> => {
    ban.status = null
    const beganMs = performance.now()
    const rule = status === 403 ? {} : null
    const applies = (node: NodePlace): Promise<true | null> =>
      poll(async () => (await statusAt(node, ban)) === status, IN_FORCE_MS) as Promise<true | null>
    try {
      await writeRules(agent, [{ kind: 'deny', id: ban.address, rule }])
      if ((await Promise.all(nodes.map(applies))).includes(null)) throw new Error(`no ${status}`)
    } catch (error) {
      return run.note('late', `${ban.address}: ${messageOf(error)}`)
    }
    counts.delaysMs.push(performance.now() - beganMs)
    ban.status = status
    newest[status === 403 ? 0 : 1] = ban
  }

  const write = async (): Promise<void> => {
    const underWay = new Set<Promise<unknown>>()
    const begin = (ban: Ban, status: 403 | 200): void => {
      const agent = nodes[counts.bans % nodes.length] as NodePlace
      const done: Promise<unknown> = change(ban, status, agent).then(() => underWay.delete(done))
      underWay.add(done)
    }
    while (!run.isOver) {
      const ban: Ban = { address: bannedAddress(counts.bans++), status: null }
      watched.unshift(ban)
      watched.length = Math.min(watched.length, lifeTurns + AFTERLIFE_TURNS)
      begin(ban, 403)
      const old = watched[lifeTurns]
      if (old?.status === 403) begin(old, 200)
      await sleep(Math.max(0, counts.bans * 1000 - run.ms))
    }
    await Promise.all(underWay)
  }

  const check = (node: NodePlace): Promise<void> =>
    run.repeat(CHECK_PAUSE_MS, async turn => {
      const ban = turn % 3 < 2 ? newest[turn % 3] : watched[Math.floor(turn / 3) % watched.length]
      const expected = ban?.status ?? null
      if (ban === undefined || expected === null) return
      const status = await statusAt(node, ban)
      if (status === null || status === expected || ban.status !== expected) return
      run.note(expected === 403 ? 'lapsed' : 'returned', `${node.id}, ${ban.address}`)
    })

  await Promise.all([write(), ...nodes.map(check)])
  return counts
}
