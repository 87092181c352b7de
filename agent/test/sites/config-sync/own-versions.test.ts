// tier: long

/** After a rollback, each host has what it ran at that revision. */
import {
  chmodSync,
  chownSync,
  existsSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
} from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { temporaryFolder } from '../../../../njs/test/gateway/mock-cluster.ts'
import { type Fleet, type Host, ownHosts } from './own-hosts.ts'

t.setTimeout(300_000)
const root = temporaryFolder(t)

/** The test of what the two hosts run. */
type Expect = (a: string, b: string, when?: string) => void
type Scenario = (fleet: Fleet, expect: Expect, t: Test) => Promise<void>

/** Revision 2 changes `one` to `two`, and takes along the file that the pushing host runs. */
async function takeAlong({ a, b, push }: Fleet, ofB: string | null = 'b', name = 'conf.d/own') {
  a.save(name, 'a').reload()
  if (ofB !== null) b.save(name, ofB).reload()
  a.save('conf.d/base', 'two')
  await push()
}

async function pushSaved(fleet: Fleet, name: string, content: string | null): Promise<void> {
  fleet.a.save(name, content)
  await fleet.push()
}

const read = ({ folder }: Host, name: string) => readFileSync(join(folder, name), 'utf8')

const SCENARIOS: Record<string, Scenario> = {
  async 'the same file on each host'(fleet, expect) {
    await takeAlong(fleet, 'a')
    await fleet.rollback()
    expect('a one', 'a one')
  },
  async 'an excluded file through pushes, rollbacks, undo and a late join'(fleet, expect, t) {
    const { a, b } = fleet
    await pushSaved(fleet, 'conf.d/own', 'shared')
    a.save('conf.d/own', 'a').save('conf.d/base', 'two')
    await fleet.push('conf.d/own')
    expect('a two', 'shared two', 'the exclusion changes no file')
    b.save('conf.d/own', 'b')
    const [{ number }] = JSON.parse(await fleet.command('log', '--json')).changes
    await fleet.command('undo', `${number}`)
    expect('a one', 'b one', 'undo')
    for (const revision of [3, 2, 3, 1]) {
      await fleet.rollback(revision)
      const base = revision === 3 ? 'two' : 'one'
      expect(`a ${base}`, `b ${base}`, `rollback to ${revision}`)
    }
    await fleet.command('kv', 'set', 'nginx/etc/nginx/conf.d/own', 'as a key')
    await pushSaved(fleet, 'conf.d/base', 'three')
    expect('a three', 'b three', 'a later push')
    const late = fleet.addHost().save('conf.d/own', 'c')
    await late.startCompanion()
    await late.apply()
    t.equal(late.runs, 'c three')
  },
  async 'a file on one host only'(fleet, expect) {
    await takeAlong(fleet, null)
    expect('a two', 'a two')
    await fleet.rollback()
    expect('a one', 'one')
  },
  async 'different files, a rollback of the rollback, and a new push'(fleet, expect) {
    await takeAlong(fleet)
    for (const round of [1, 2]) {
      await fleet.rollback()
      expect('a one', 'b one', `rollback ${round}`)
      await fleet.rollback()
      expect('a two', 'a two', `its rollback ${round}`)
    }
    await fleet.rollback(3)
    expect('a one', 'b one', 'to a revision that is a rollback')
    await pushSaved(fleet, 'conf.d/base', 'three')
    expect('a three', 'a three')
    await fleet.rollback()
    expect('a one', 'b one', 'after the new push')
  },
  async 'a file that was saved for the push goes'(fleet, expect) {
    fleet.a.save('vhosts/new', 'v')
    await pushSaved(fleet, 'conf.d/new', 'new')
    await fleet.rollback()
    expect('one', 'one')
  },
  async 'an own file that was edited for the push'(fleet, expect) {
    fleet.a.save('conf.d/own', 'a').reload()
    await pushSaved(fleet, 'conf.d/own', 'edited')
    await fleet.rollback()
    expect('a one', 'one')
  },
  async "a receiver's file that was not loaded yet is not lost"(fleet, expect) {
    fleet.b.save('conf.d/own', 'b')
    await takeAlong(fleet, null)
    await fleet.rollback()
    expect('a one', 'b one')
  },
  async 'a link that ran stays, and a new one goes without its target'(fleet, expect, t) {
    const { a } = fleet
    a.save('sites-available/old', 'a').save('sites-enabled/old', { link: '../sites-available/old' })
    a.reload()
    a.save('sites-available/new', 'n').save('sites-enabled/new', { link: '../sites-available/new' })
    await fleet.push()
    expect('a n one', 'a n one')
    await fleet.rollback()
    expect('a one', 'one')
    t.equal(read(a, 'sites-available/new'), 'n')
  },
  async 'owner and mode come back'(fleet, _expect, t) {
    const path = join(fleet.b.save('conf.d/own', 'b').folder, 'conf.d/own')
    chmodSync(path, 0o660)
    if (process.getuid?.() === 0) chownSync(path, 4321, 4322)
    const access = () => {
      const { mode, uid, gid } = statSync(path)
      return { mode, uid, gid }
    }
    const before = access()
    await takeAlong(fleet, null)
    t.notSame(access(), before)
    await fleet.rollback()
    t.strictSame(access(), before)
  },
  async 'a push deletes on purpose, and rollbacks cross that deletion'(fleet, expect, t) {
    await takeAlong(fleet, 'b', 'vhosts/own')
    await pushSaved(fleet, 'vhosts/own', null)
    expect('two', 'two', 'deleted')
    await fleet.rollback(1)
    expect('a one', 'b one', 'to the first')
    await fleet.rollback()
    expect('two', 'two', 'back to the deletion')
    t.match(await fleet.rollback(3), /^no changes/)
    await fleet.rollback(2)
    expect('a two', 'a two')
    await fleet.rollback(3)
    expect('two', 'two', 'to the deletion')
  },
  async 'a rollback to a revision with the same keys'(fleet, expect, t) {
    fleet.a.save('conf.d/own', 'a').reload()
    await fleet.push()
    await pushSaved(fleet, 'conf.d/own', null)
    t.match(await fleet.command('config-sync', 'rollback', '1', '--preview'), 'would restore')
    await fleet.rollback(1)
    expect('a one', 'one')
    await fleet.rollback()
    expect('one', 'one')
  },
  async 'a file that is younger than the revision goes, and comes back'(fleet, expect) {
    await pushSaved(fleet, 'conf.d/base', 'mid')
    await takeAlong(fleet)
    await fleet.rollback(1)
    expect('one', 'one')
    await fleet.rollback(2)
    expect('a mid', 'b mid')
  },
  async 'a file that has outlived other pushes'(fleet, expect) {
    fleet.b.save('conf.d/own', 'b').reload()
    await pushSaved(fleet, 'conf.d/base', 'mid')
    await takeAlong(fleet, null)
    await fleet.rollback(1)
    expect('one', 'b one')
  },
  async 'an edit of a pushed file that was taken along stays'(fleet, expect) {
    await pushSaved(fleet, 'conf.d/other', 'x')
    fleet.a.save('conf.d/other', 'edited').reload()
    await pushSaved(fleet, 'conf.d/base', 'two')
    await pushSaved(fleet, 'conf.d/other', 'y')
    await fleet.rollback(2)
    expect('edited one', 'one x')
    await fleet.rollback()
    expect('two y', 'two y')
  },
  async 'an edit that was tried and then pushed is taken back'(fleet, expect) {
    fleet.a.save('conf.d/base', 'two').reload()
    await fleet.push()
    await fleet.rollback()
    expect('one', 'one')
  },
  async 'an edit after the push is not lost'(fleet, expect, t) {
    await takeAlong(fleet)
    fleet.a.save('conf.d/own', 'later').reload()
    fleet.b.save('conf.d/own', 'later').reload()
    await fleet.rollback()
    expect('later one', 'later two')
    t.match(fleet.b.state, /^(rejected|blocked): .*own was changed on this host/)
  },
  async 'a new own file at a path that was deleted is left alone'(fleet, expect) {
    await takeAlong(fleet)
    await pushSaved(fleet, 'conf.d/own', null)
    fleet.b.save('conf.d/own', 'newer').reload()
    await fleet.rollback(1)
    expect('a one', 'newer one')
  },
  async 'undo of an earlier change'(fleet, expect) {
    await takeAlong(fleet)
    const [{ number }] = JSON.parse(await fleet.command('log', '--json')).changes
    await pushSaved(fleet, 'conf.d/other', 'x')
    await fleet.command('undo', `${number}`)
    expect('a one x', 'b one x')
  },
  async "the history's rollback across a push and a deletion"(fleet, expect) {
    const [{ number }] = JSON.parse(await fleet.command('log', '--json')).changes
    await takeAlong(fleet)
    await pushSaved(fleet, 'conf.d/own', null)
    await fleet.command('rollback', '--to', `${number}`)
    expect('a one', 'b one')
  },
  async "the history's rollback to the same keys names the command"(fleet, expect, t) {
    const [{ number }] = JSON.parse(await fleet.command('log', '--json')).changes
    fleet.b.save('conf.d/own', 'b').reload()
    await pushSaved(fleet, 'conf.d/own', 'a')
    await pushSaved(fleet, 'conf.d/own', null)
    t.match(await fleet.command('rollback', '--to', `${number}`), 'config-sync rollback 1"')
    await fleet.rollback(1)
    expect('one', 'b one')
  },
  async 'deleting one key deletes the file, and deleting all gives the originals'(fleet, expect) {
    await takeAlong(fleet)
    await fleet.command('kv', 'remove', 'nginx/etc/nginx/conf.d/own')
    expect('two', 'two')
    await fleet.rollback(1)
    await pushSaved(fleet, 'conf.d/base', 'three')
    await fleet.command('kv', 'remove', '--recurse', 'nginx/')
    expect('a one', 'b one')
  },
  async 'a withdrawn trial push'(fleet, expect) {
    fleet.b.save('conf.d/own', 'b').reload()
    await fleet.b.apply({ 'conf.d/own': 'tried', 'conf.d/base': null })
    expect('one', 'tried')
    await fleet.b.apply({})
    expect('one', 'b one')
  },
  async 'a host that misses the rollback and the next push'(fleet, expect) {
    await takeAlong(fleet)
    fleet.b.isDown = true
    await fleet.rollback()
    fleet.b.isDown = false
    fleet.a.save('conf.d/own', null)
    await pushSaved(fleet, 'conf.d/base', 'three')
    expect('three', 'b three')
  },
  async 'a host that misses a deletion, and the way back to it'(fleet, expect) {
    await takeAlong(fleet)
    fleet.b.isDown = true
    await pushSaved(fleet, 'conf.d/own', null)
    await fleet.rollback(1)
    fleet.b.isDown = false
    await fleet.rollback(3)
    expect('two', 'two')
  },
  async 'a host that joins later'(fleet, _expect, t) {
    await takeAlong(fleet)
    const c = fleet.addHost()
    c.save('conf.d/own', 'c').reload()
    await c.startCompanion()
    await c.apply()
    t.equal(c.runs, 'a two')
    await fleet.rollback()
    t.equal(c.runs, 'c one')
  },
  async 'companions restart before and after the push'(fleet, expect) {
    const { a, b } = fleet
    a.save('conf.d/own', 'a').reload()
    b.save('conf.d/own', 'b').reload()
    for (const step of [fleet.push, fleet.rollback]) {
      for (const host of [a, b]) await host.startCompanion()
      await step()
    }
    expect('a one', 'b one')
  },
  async 'the push was installed by version 1.4'(fleet, expect, t) {
    await takeAlong(fleet)
    for (const { work } of [fleet.a, fleet.b]) {
      t.ok(existsSync(join(work, 'host-files.json')))
      rmSync(join(work, 'own-versions.json'))
    }
    await fleet.rollback()
    expect('a one', 'b one')
  },
}

for (const [name, scenario] of Object.entries(SCENARIOS)) {
  t.test(name, async t => {
    const fleet = await ownHosts(t, mkdtempSync(join(root, 'fleet-')))
    const expect: Expect = (a, b, when) => t.strictSame([fleet.a.runs, fleet.b.runs], [a, b], when)
    await scenario(fleet, expect, t)
  })
}
