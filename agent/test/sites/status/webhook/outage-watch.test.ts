// tier: rest

import { join } from 'node:path'
import { pino } from 'pino'
import t from 'tap'
import type { Fleet } from '../../../../src/sites/status/fleet-types.ts'
import type { WebhookServices } from '../../../../src/sites/status/webhook/announcer.ts'
import { OutageWatch } from '../../../../src/sites/status/webhook/announcer.ts'
import { Sender } from '../../../../src/sites/status/webhook/sender.ts'
import { nothingPosted } from '../../../../src/sites/status/webhook/stored.ts'

const SETTING = { urlId: 'u', keyId: '', encryptedUrl: '', delayMs: 15_000 }
const NAMES = ['a', 'b', 'c', 'd', 'e']

/** Five voters, of which only some run. */
class Voters {
  /** the sender of each accepted message */
  readonly posts: string[] = []
  readonly running = new Map<string, { watch: OutageWatch; sender: Sender }>()
  readonly firewalled = new Set<string>()
  posted = nothingPosted('u')
  hasLeader = false
  readonly #directory: string
  #now = 0

  constructor(directory: string) {
    this.#directory = directory
  }

  start(...names: string[]): this {
    for (const name of names) {
      const sender = new Sender({
        clock: { now: () => this.#now },
        logger: pino({ level: 'silent' }),
        deliver: async () => {
          if (this.firewalled.has(name)) return { cause: 'no route', retryAfterMs: 0 }
          this.posts.push(name)
          return null
        },
      })
      const watch = new OutageWatch(this.#hostOf(name, sender), join(this.#directory, name))
      this.running.set(name, { watch, sender })
    }
    return this
  }

  async pass(seconds: number): Promise<string[]> {
    for (let second = 0; second < seconds; second++) {
      this.#now += 1000
      const facts = { setting: SETTING, hasLeader: this.hasLeader, now: this.#now }
      await Promise.all(
        [...this.running].map(([self, { watch }]) => watch.check({ ...facts, self })),
      )
    }
    return this.posts
  }

  #hostOf(node: string, sender: Sender): WebhookServices {
    const members = NAMES.map(id => ({ id, membership: 'voter', status: null }))
    return {
      sender,
      posted: async () => this.posted,
      fetchFleet: async () => ({ cluster: 'c', node, leader: null, members }) as unknown as Fleet,
      askVoters: async () =>
        [...this.running].map(([name, other]) => ({
          role: 'member',
          nodes: [name],
          silence: null,
          value: { urlId: 'u', isFailing: other.sender.failure !== null, outage: other.watch.note },
        })),
    }
  }
}

t.test('one of the voters that are left posts, whoever comes and goes', async t => {
  const voters = new Voters(t.testdir()).start('c', 'b')
  t.strictSame(await voters.pass(10), [], 'an election is no news')
  t.strictSame(await voters.pass(100), ['b'])
  voters.running.delete('b')
  t.strictSame(await voters.start('a').pass(100), ['b'], 'c has a copy of the note')
  voters.running.clear()
  t.strictSame(await voters.start('b').pass(100), ['b'], 'the note outlives a restart')
})

t.test('the next voter posts if the first cannot', async t => {
  const voters = new Voters(t.testdir()).start('a', 'b')
  voters.firewalled.add('a')
  t.strictSame(await voters.pass(20), ['b'])
  voters.firewalled.clear()
  t.strictSame(await voters.pass(1_000), ['b'])
})

t.test('another outage is posted only after the end of the first', async t => {
  const voters = new Voters(t.testdir()).start('a')
  await voters.pass(20)
  const outages = [voters.running.get('a')?.watch.note?.id ?? '']
  const open = {
    id: 'RaftNginxNoLeader',
    alert: 'RaftNginxNoLeader',
    node: null,
    name: '',
  } as const
  voters.posted = { ...voters.posted, outages, open: [{ ...open, since: 0 }] }
  t.strictSame(await voters.pass(100), ['a'])
  voters.posted = { ...voters.posted, open: [] }
  t.strictSame(await voters.pass(100), ['a', 'a'])
})
