import { setTimeout as sleep } from 'node:timers/promises'
import type { Fleet, Host } from './fleet.ts'
import type { Balancer } from './traffic.ts'

/** Between two hosts, and until a killed process is started again. */
const PAUSE_MS = 1_000
const QUIET_MS = 5_000
/** Longer than an election of either store. */
const SILENCE_MS = 4_000

interface FleetEvent {
  readonly title: string
  /** Writes that are under way may be lost with a process, so that their outcome is unknown. */
  readonly isCrash?: true
  run(fleet: Fleet, balancer: Balancer): Promise<void>
}

const hostByHost =
  (step: (host: Host, balancer: Balancer) => Promise<void>): FleetEvent['run'] =>
  async ({ hosts }, balancer) => {
    for (const host of hosts) {
      await step(host, balancer)
      await sleep(PAUSE_MS)
    }
  }

async function killAndStart(host: Host): Promise<void> {
  await host.stopMember('SIGKILL')
  await sleep(PAUSE_MS)
  await host.start()
}

/** @param down ends the member */
function withoutHost(host: Host, balancer: Balancer, down: () => Promise<void>): Promise<void> {
  return balancer.without(host.nginx.port, async () => {
    await host.nginx.stop()
    await host.stopHelpers()
    await down()
    await host.nginx.start()
    await host.start()
  })
}

/** In the order in which they run. */
export const EVENTS = {
  quiet: { title: 'nothing', run: () => sleep(QUIET_MS) },
  agents: {
    title: 'rolling restart of agents or members',
    run: hostByHost(async host => {
      await host.stopMember('SIGTERM')
      await host.start()
    }),
  },
  nginx: {
    title: 'rolling restart of nginx',
    run: hostByHost(({ nginx }, balancer) =>
      balancer.without(nginx.port, () => nginx.stop().then(() => nginx.start())),
    ),
  },
  hosts: {
    title: 'rolling restart of hosts',
    run: hostByHost((host, balancer) =>
      withoutHost(host, balancer, () => host.stopMember('SIGTERM')),
    ),
  },
  reload: { title: 'reload of nginx', run: hostByHost(({ nginx }) => nginx.reload()) },
  usr2: {
    title: 'binary upgrade of nginx (USR2)',
    run: hostByHost(({ nginx }) => nginx.upgradeBinary()),
  },
  'kill-follower': {
    title: '`kill -9` of a follower',
    isCrash: true,
    async run(fleet) {
      const leader = await fleet.leader()
      await killAndStart(fleet.hosts.find(host => host !== leader) as Host)
    },
  },
  'kill-leader': {
    title: '`kill -9` of the leader',
    isCrash: true,
    run: async fleet => killAndStart(await fleet.leader()),
  },
  'lost-host': {
    title: "loss of the leader's host",
    isCrash: true,
    async run(fleet, balancer) {
      const host = await fleet.leader()
      await withoutHost(host, balancer, async () => {
        host.freeze()
        await sleep(SILENCE_MS)
        await host.stopMember('SIGKILL')
      })
    },
  },
} satisfies Record<string, FleetEvent>

export type EventName = keyof typeof EVENTS

/** Runs the event with some quiet time before and after it. */
export async function runEvent(name: EventName, fleet: Fleet, balancer: Balancer): Promise<void> {
  await sleep(PAUSE_MS)
  await EVENTS[name].run(fleet, balancer)
  await sleep(PAUSE_MS)
}
