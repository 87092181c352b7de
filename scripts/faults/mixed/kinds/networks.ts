/** Network faults: partitions, packet loss, limited bandwidth and delays. */

import type { NodePlace } from '../../../lib/layout.ts'
import type { Hosts, Link } from '../../../net/hosts.ts'
import type { FaultTargets, StartFault } from '../fault-targets.ts'

const LOSS_PERCENT = { min: 5, max: 40 }
/** Limited bandwidth: packets wait up to `ms`; more are dropped. */
const NARROW = { kbitMin: 120, kbitMax: 1_000, ms: 400 }
const DELAY_MS = { min: 20, max: 150 }
/** With fewer hosts, a partition into halves would isolate a single host. */
const MANY = 4

export const partition: StartFault = async targets => {
  const { hosts, chance } = targets
  const nodes = targets.agents.hosts
  if (hosts === null || nodes.length < 2) return null
  const one = (await targets.agents.leader()) ?? chance.oneOf(nodes)
  const first = chance.happens(0.6) ? one : chance.oneOf(nodes)
  const others = nodes.filter(({ id }) => id !== first.id)
  const { links, what } = shape(targets, first, others)
  return { what, heal: await hosts.trouble(links, { kind: 'cut' }) }
}

interface Shape {
  readonly links: readonly Link[]
  readonly what: string
}

function shape({ chance }: FaultTargets, first: NodePlace, others: readonly NodePlace[]): Shape {
  const another = chance.oneOf(others)
  const drawn = chance.within(0, 99)
  if (drawn < 30) return { links: both([first], others), what: `${first.id} is isolated` }
  if (drawn < 45)
    return { links: oneWay([first], others), what: `no host receives from ${first.id}` }
  if (drawn < 60)
    return { links: oneWay(others, [first]), what: `${first.id} receives from no host` }
  if (drawn < 70) {
    return {
      links: oneWay([first], [another]),
      what: `${another.id} does not receive from ${first.id}`,
    }
  }
  if (drawn < 80 || others.length + 1 < MANY) {
    return {
      links: both([first], [another]),
      what: `no connection between ${first.id} and ${another.id}`,
    }
  }
  const rest = others.filter(({ id }) => id !== another.id)
  if (drawn < 90) {
    const links = both([first, another], rest)
    return { links, what: `${first.id} and ${another.id} are isolated from the others` }
  }
  // The first host reaches both halves, which do not reach each other.
  const half = rest.slice(0, Math.ceil(rest.length / 2))
  const links = both([another, ...half], rest.slice(half.length))
  return { links, what: `two halves that only ${first.id} connects` }
}

export const loss: StartFault = async targets => {
  const { hosts, chance } = targets
  const nodes = targets.agents.hosts
  if (hosts === null || nodes.length < 2) return null
  const node = chance.oneOf(nodes)
  const others = nodes.filter(({ id }) => id !== node.id)
  const percent = chance.within(LOSS_PERCENT.min, LOSS_PERCENT.max)
  const heal = await hosts.trouble(both([node], others), { kind: 'loss', percent })
  return { what: `${percent} % packet loss to and from ${node.id}`, heal }
}

export const narrow: StartFault = async targets => {
  const { hosts, chance } = targets
  if (hosts === null) return null
  const node = free(hosts, targets)
  if (node === null) return null
  const kbit = chance.within(NARROW.kbitMin, NARROW.kbitMax)
  const heal = await hosts.narrow(node.id, kbit, NARROW.ms)
  return { what: `${node.id} can receive only ${kbit} kbit/s`, heal }
}

export const delay: StartFault = async targets => {
  const { hosts, chance } = targets
  if (hosts === null) return null
  const node = free(hosts, targets)
  if (node === null) return null
  const ms = chance.within(DELAY_MS.min, DELAY_MS.max)
  const heal = await hosts.delay(node.id, ms)
  return { what: `${node.id} has ${ms} ms more latency`, heal }
}

export const unplug: StartFault = async targets => {
  const { hosts } = targets
  const node = await targets.victim()
  if (hosts === null || node === null) return null
  return { what: `the network interface of ${node.id} is down`, heal: await hosts.unplug(node.id) }
}

/** An interface supports one limit or delay at a time. */
function free(hosts: Hosts, { agents, chance }: FaultTargets): NodePlace | null {
  const nodes = agents.hosts.filter(({ id }) => !hosts.isShaped(id))
  return nodes.length === 0 ? null : chance.oneOf(nodes)
}

function oneWay(from: readonly NodePlace[], to: readonly NodePlace[]): Link[] {
  return from.flatMap(a => to.map(b => ({ from: a.id, to: b.id })))
}

function both(left: readonly NodePlace[], right: readonly NodePlace[]): Link[] {
  return [...oneWay(left, right), ...oneWay(right, left)]
}
