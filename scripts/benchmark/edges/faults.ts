/** What happens to the fleet in `scripts/bench edges`, while visitors request sites at every whole host. */

import { setTimeout as pause } from 'node:timers/promises'
import type { NodePlace, Place } from '../../lib/layout.ts'
import { seenBy } from '../../lib/layout.ts'
import { kill, start } from '../../lib/operations.ts'
import { until } from '../../lib/until.ts'
import { jsonAt, succeeds } from '../client.ts'
import type { EdgeState } from './crowd.ts'
import { type Fleet, type HostStatus, leaderOf, siteName } from './fleet.ts'
import { LIES } from './liars.ts'
import { hostTime } from './remote.ts'
import { writeAtRate } from './spread.ts'

const VISIT_GAP_MS = 100
const VISIT_MS = 10_000
/** So long after its last write, a leader has added the entry at which members compare their data. */
const CHECK_MS = 11_000

export interface Outcome {
  readonly requests: number
  readonly failed: number
  /** more than in the twin */
  readonly entries: number
  readonly elections: number
  /** from the end of the fault until all edges that run follow the log */
  readonly healedMs: number
}

/** Requests sites at every whole host, until the returned function is called. */
export function visit({
  place,
  options,
}: Fleet): () => Promise<Pick<Outcome, 'requests' | 'failed'>> {
  const counts = { requests: 0, failed: 0 }
  let isOver = false
  const visitor = async ({ sitePorts }: NodePlace): Promise<void> => {
    for (let turn = 0; !isOver; turn++) {
      const call = { path: '/', headers: { host: siteName(turn % options.sites) } }
      counts.requests++
      if (!(await succeeds(sitePorts?.http ?? 0, call, AbortSignal.timeout(VISIT_MS))))
        counts.failed++
      await pause(VISIT_GAP_MS)
    }
  }
  const visitors = place.edges.map(visitor)
  return async () => {
    isOver = true
    await Promise.all(visitors)
    return counts
  }
}

async function statusOf(place: Place): Promise<HostStatus> {
  const { httpPort } = await leaderOf(place)
  return until('the status of the leader', () => jsonAt<HostStatus>(httpPort, '/status'))
}

/** @param fault resolves at its end */
async function during(fleet: Fleet, fault: () => Promise<unknown>): Promise<Outcome> {
  const read = () => Promise.all([statusOf(fleet.place), statusOf(fleet.twin)])
  await pause(CHECK_MS)
  const [before, twinBefore] = await read()
  const endVisits = visit(fleet)
  try {
    await fault()
    const endedAt = hostTime()
    await fleet.current()
    const healedMs = hostTime() - endedAt
    const [after, twinAfter] = await read()
    const usual = twinAfter.chain.index - twinBefore.chain.index
    const entries = after.chain.index - before.chain.index - usual
    return { ...(await endVisits()), entries, elections: after.term - before.term, healedMs }
  } finally {
    await endVisits()
  }
}

export async function killFeeders(fleet: Fleet): Promise<Outcome> {
  const outcome = await during(fleet, () => fleet.kill([fleet.feeders]))
  await fleet.run(fleet.feeders)
  await fleet.current()
  return outcome
}

/** No edge reaches a voter. The voters go on, so that an election or an entry would be the edges' doing. */
export function cutOffCore(fleet: Fleet, seconds: number): Promise<Outcome> {
  return during(fleet, async () => {
    await fleet.wire.call('cut', fleet.corePorts)
    await pause(seconds * 1000)
    await fleet.wire.call('cut', [])
  })
}

/** All links end, and may open again at the same moment. Meanwhile the agents of the whole hosts are killed and started. */
export function restartAll(fleet: Fleet): Promise<Outcome> {
  const { place } = fleet
  const feederPorts = fleet.feeders.edges.flatMap(({ port }) => port ?? [])
  return during(fleet, async () => {
    await fleet.wire.call('cut', [...fleet.corePorts, ...feederPorts])
    await Promise.all(place.edges.map(kill))
    for (const host of place.edges) await start(seenBy(place, host), host)
    await fleet.wire.call('cut', [])
  })
}

export interface Lied {
  readonly children: number
  readonly movedMs: number
  /** edges whose state hash is not the leader's afterwards */
  readonly wrong: number
}

/** The three feeders with the most children tell one lie each. */
export async function letFeedersLie(fleet: Fleet): Promise<Lied> {
  const states = await fleet.states()
  const childrenOf = (name: string): number => states.filter(({ parent }) => parent === name).length
  const names = fleet.feeders.edges.map(({ name }) => name)
  const liars = names
    .sort((one, other) => childrenOf(other) - childrenOf(one))
    .slice(0, LIES.length)
  let isWriting = true
  const writing = writeAtRate([await leaderOf(fleet.place)], 1, () => isWriting)
  await pause(1000)
  const lies = Object.fromEntries(liars.map((name, at) => [name, LIES[at] ?? 'drops'] as const))
  await fleet.feeders.process?.call('lie', lies)
  const began = hostTime()
  // Each edge detects a lying feeder on its own, so usually some other edge is still connected to one.
  const staying = new Set(
    states.filter(({ parent }) => liars.includes(parent ?? '')).map(({ name }) => name),
  )
  const hasLeft = ({ name, parent }: Pick<EdgeState, 'name' | 'parent'>): boolean => {
    if (parent !== null && !liars.includes(parent)) staying.delete(name)
    return !staying.has(name)
  }
  await fleet.untilEach('have an honest parent', hasLeft).finally(() => {
    isWriting = false
  })
  const movedMs = hostTime() - began
  await writing
  await fleet.feeders.process?.call('lie', {})
  const { wrong } = await until(
    'all edges are at the index of the leader',
    async () => {
      const { chain } = await statusOf(fleet.place)
      const now = await fleet.states()
      const wrong = now.filter(({ hash }) => hash !== chain.hash).length
      return now.every(({ index }) => index === chain.index) && { wrong }
    },
    120_000,
  )
  return { children: liars.reduce((sum, name) => sum + childrenOf(name), 0), movedMs, wrong }
}
