// tier: rest

/** Which private keys an edge can open, after each write of the leader. No process. */

import type { KeyObject } from 'node:crypto'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { publicKeyText } from '../../../src/lib/os/key-pairs.ts'
import { parsedOrNull } from '../../../src/lib/pure/parsed-or-null.ts'
import { silent } from '../../../src/platform/gather/topic.ts'
import { readKeyFile, StoreKey } from '../../../src/platform/key-file.ts'
import { commit, Records } from '../../../src/platform/records.ts'
import { createTreeKey } from '../../../src/server/edges/roster/keys.ts'
import type { Edge } from '../../../src/server/edges/roster/roster.ts'
import { listText } from '../../../src/sites/certificates/cli/list-text.ts'
import {
  edgesLosingCertificate,
  type Placement,
} from '../../../src/sites/certificates/edges/audiences.ts'
import { EdgeCertificateStore, grantedKeys } from '../../../src/sites/certificates/edges/opener.ts'
import { NOTHING_SHARED, readShared } from '../../../src/sites/certificates/edges/records.ts'
import { summarizeEdgeReports } from '../../../src/sites/certificates/edges/reports.ts'
import { seal, unseal } from '../../../src/sites/certificates/edges/sealing.ts'
import { KeySharer } from '../../../src/sites/certificates/edges/sharer.ts'
import { newSecrets } from '../../../src/sites/certificates/replacing.ts'
import { emptyCertificate } from '../../../src/sites/certificates/schedule.ts'
import { CertificateStore, issuedCertificates, put } from '../../../src/sites/certificates/store.ts'
import type { Operation } from '../../../src/store/api/kv/transaction.ts'
import type { Labels } from '../../../src/types/rules/groups.ts'
import { SimulatedNode } from '../../server/http/simulated-node.ts'
import { ManualClock } from '../../store/node/manual-clock.ts'
import { longTest } from '../../tier.ts'
import { temporaryDirectory } from '../../whole-cluster/harness.ts'
import { keyFileOffers } from './fixtures.ts'

const EU = { region: 'eu' }
const US = { region: 'us' }
const RULES = new Records<number>('test')

/** A leader and its edges on one store. The private key of a certificate is its name and a number. */
class Cluster {
  readonly node = new SimulatedNode()
  readonly store = new CertificateStore(this.node, this.node.machine.changes)
  readonly roster = new Map<string, Edge>()
  /** What each edge has served after each write of the leader. */
  readonly served = new Map<string, string[]>()
  storeKey = new StoreKey()
  writes = 0
  placement: Placement = {
    sites: [],
    groups: new Map([
      ['eu', EU],
      ['us', US],
    ]),
    labels: new Map(),
  }
  readonly #edges = new Map<string, { key: KeyObject; view: EdgeCertificateStore; file: string }>()
  /** every key that an edge has ever had */
  readonly #loot = new Map<string, StoreKey[]>()
  readonly #directory: string
  #isWriting = false

  constructor(t: Test) {
    this.#directory = temporaryDirectory(t)
    const { node, store, roster } = this
    const propose: SimulatedNode['propose'] = async command => {
      this.#isWriting = true
      const outcome = await node.propose(command)
      this.writes++
      await this.#look()
      this.#isWriting = false
      return outcome
    }
    const leader = { propose, query: node.query.bind(node), status: node.status.bind(node) }
    const logger = { warn: (_: object, text: string) => t.fail(text) }
    const certificates = {
      store,
      gateway: { storeKey: () => this.storeKey },
      options: { node: leader, clock: new ManualClock(), logger },
    }
    const sharer = new KeySharer({
      certificates: certificates as never,
      roster: {
        all: () => roster,
        get size() {
          return roster.size
        },
      },
      placement: async () => this.placement,
      feed: node.machine.changes,
    })
    t.teardown(sharer.start())
  }

  async useKey(key: StoreKey): Promise<void> {
    this.storeKey = key
    await this.#change(put('secrets', '', newSecrets(key)))
  }

  async issue(name: string, number: number, names = [name]): Promise<void> {
    const text = `${name} ${number}`
    const issued = {
      names,
      chain: '',
      fingerprint: text,
      issuer: 'CA',
      serial: '',
      origin: 'issued' as const,
      notBefore: 0,
      notAfter: Number.MAX_SAFE_INTEGER,
      storedAt: number,
      encryptedKey: this.storeKey.encrypt(text),
    }
    await this.#change(put('certificates', name, { ...emptyCertificate(name), issued }))
  }

  async site(id: string, group?: string): Promise<void> {
    const others = this.placement.sites.filter(([other]) => other !== id)
    this.placement = { ...this.placement, sites: [...others, [id, group ? { group } : {}]] }
    await this.touch()
  }

  async label(name: string, labels: Labels): Promise<void> {
    this.placement = { ...this.placement, labels: new Map(this.placement.labels).set(name, labels) }
    await this.touch()
  }

  async enrol(name: string, labels: Labels): Promise<void> {
    const key = createTreeKey()
    const file = join(this.#directory, `${name}.key`)
    const { node, store } = this
    const options = {
      name,
      privateKey: key,
      offers: keyFileOffers(file, node),
      store,
      node,
      feed: node.machine.changes,
    }
    this.#edges.set(name, { key, file, view: new EdgeCertificateStore(options) })
    this.roster.set(name, { name, key: publicKeyText(key), address: null, token: '', joinedAt: 0 })
    await this.label(name, labels)
  }

  /** What any key that this edge has ever had opens among the present records, in any field. */
  async openedBy(name: string): Promise<string[]> {
    const records = (await new Records('').all(this.node)).map(({ bytes }) => bytes).join()
    const texts = (records.match(/[\w+/]{38,}=*/g) ?? []).flatMap(encrypted =>
      (this.#loot.get(name) ?? []).flatMap(key => parsedOrNull(() => key.decrypt(encrypted)) ?? []),
    )
    return [...new Set(texts.filter(text => text.includes(' ')))].sort()
  }

  /** Stands for a change of rules or of the roster. */
  touch(): Promise<void> {
    return this.#change()
  }

  /** Returns when the leader has nothing left to write. */
  async #change(...operations: Operation[]): Promise<void> {
    await this.store.change(
      all => commit(this.node, all),
      () => operations,
    )
    await this.store.read()
    await commit(this.node, [RULES.set('', this.node.applied)])
    for (let before = -1; before !== this.writes || this.#isWriting;) {
      before = this.writes
      await new Promise(setImmediate)
    }
    await this.#look()
  }

  async #look(): Promise<void> {
    for (const [name, { key, view, file }] of this.#edges) {
      const shared = await readShared(this.node, NOTHING_SHARED, name)
      const known = [...(this.#loot.get(name) ?? []), ...grantedKeys(shared, name, key).values()]
      this.#loot.set(name, [...new Map(known.map(each => [each.id, each])).values()])
      const opened = issuedCertificates(await view.read())
      const now = opened.map(each => readKeyFile(file)[0]?.decrypt(each.encryptedKey)).join()
      const earlier = this.served.get(name) ?? []
      if (earlier.at(-1) !== now) this.served.set(name, [...earlier, now])
    }
  }
}

async function withSites(t: Test): Promise<Cluster> {
  const cluster = new Cluster(t)
  await cluster.useKey(cluster.storeKey)
  for (const [name, group] of [['all.test'], ['eu.test', 'eu'], ['us.test', 'us']] as const) {
    await cluster.site(name, group)
    await cluster.issue(name, 1)
  }
  await cluster.issue('none.test', 1)
  t.equal(cluster.writes, 0, 'nothing is written for a cluster without edges')
  for (const [name, labels] of Object.entries({ eu1: EU, eu2: EU, us1: US }))
    await cluster.enrol(name, labels)
  cluster.served.clear()
  return cluster
}

t.test('only its edge opens what is sealed', async t => {
  for (let round = 0; round < 8; round++) {
    const key = createTreeKey()
    const sealed = seal('text', publicKeyText(key))
    t.equal(unseal(sealed, key), 'text')
    t.throws(() => unseal(sealed, createTreeKey()))
  }
})

t.test('an edge opens the keys of its sites, and no other secret', async t => {
  const cluster = await withSites(t)
  t.same(await cluster.openedBy('eu1'), ['all.test 1', 'eu.test 1'])
  t.same(await cluster.openedBy('us1'), ['all.test 1', 'us.test 1'])
  await cluster.label('us1', { ...US, certificates: 'without-site' })
  t.same(await cluster.openedBy('us1'), ['all.test 1', 'none.test 1', 'us.test 1'])
  await cluster.issue('*.shop.test', 1)
  await cluster.site('a.shop.test', 'eu')
  t.same(await cluster.openedBy('eu1'), ['*.shop.test 1', 'all.test 1', 'eu.test 1'])
  const before = cluster.writes
  await cluster.issue('all.test', 2)
  await cluster.enrol('eu3', EU)
  t.equal(cluster.writes - before, 2, 'one entry for a renewal, and one for an edge')
})

t.test('the edges that would lose a certificate with a site', async t => {
  const cluster = await withSites(t)
  const losing = (id: string) => {
    const removal = { id, edges: [...cluster.roster.keys()], now: 1 }
    return edgesLosingCertificate(cluster.placement, cluster.store.state, removal)
  }
  t.strictSame(losing('all.test'), ['eu1', 'eu2', 'us1'])
  t.strictSame(losing('eu.test'), ['eu1', 'eu2'])
  await cluster.label('eu2', { ...EU, certificates: 'without-site' })
  t.strictSame(losing('eu.test'), ['eu1'])
  await cluster.issue('*.shop.test', 1)
  await cluster.site('a.shop.test')
  await cluster.site('b.shop.test', 'eu')
  t.strictSame(losing('a.shop.test'), ['us1'], 'another site keeps it for its group')
  t.strictSame(losing('b.shop.test'), [])
  await cluster.site('uncertified.test')
  t.strictSame(losing('uncertified.test'), [])
})

longTest(
  'who has left a group opens none of its later keys, and who stays misses none',
  async t => {
    const cluster = await withSites(t)
    await cluster.site('b.test', 'eu')
    await cluster.issue('b.test', 1)
    await cluster.label('eu2', US)
    await cluster.issue('eu.test', 2)
    t.same(await cluster.openedBy('eu2'), ['all.test 1', 'b.test 1', 'us.test 1'])
    t.equal(cluster.served.get('eu2')?.at(-1), 'all.test 1,us.test 1')
    cluster.roster.delete('eu2')
    await cluster.touch()
    await cluster.issue('all.test', 2)
    t.same(await cluster.openedBy('eu2'), ['b.test 1', 'us.test 1'])
    t.same(cluster.served.get('eu1'), [
      'all.test 1,eu.test 1',
      'all.test 1,b.test 1,eu.test 1',
      'all.test 1,b.test 1,eu.test 2',
      'all.test 2,b.test 1,eu.test 2',
    ])
    await cluster.enrol('eu4', EU)
    t.equal(cluster.served.get('eu4')?.at(-1), 'all.test 2,b.test 1,eu.test 2')
  },
)

longTest('a new key of the key file gives each group a new key', async t => {
  const cluster = await withSites(t)
  const old = [...(await readShared(cluster.node, NOTHING_SHARED)).audiences.values()]
  await cluster.useKey(new StoreKey(undefined, [cluster.storeKey]))
  await cluster.issue('eu.test', 2)
  const { audiences } = await readShared(cluster.node, NOTHING_SHARED)
  t.same(
    old.filter(({ keyId }) => [...audiences.values()].some(it => it.keyId === keyId)),
    [],
  )
  t.same(cluster.served.get('eu1'), ['all.test 1,eu.test 1', 'all.test 1,eu.test 2'])
})

longTest('an edge with a useless public key stops no other', async t => {
  const cluster = await withSites(t)
  const neutral = Buffer.alloc(32).fill(1, 0, 1).toString('base64url')
  cluster.roster.set('bad', { name: 'bad', key: neutral, address: null, token: '', joinedAt: 0 })
  await cluster.enrol('eu3', EU)
  t.same(await cluster.openedBy('eu3'), ['all.test 1', 'eu.test 1'])
})

longTest(
  'the list counts the edges that a certificate is for, and names those that lack it',
  async t => {
    const { store, placement } = await withSites(t)
    const edge = { role: 'edge', silence: null } as const
    const { serving } = summarizeEdgeReports(store.state, placement, [
      { ...edge, nodes: ['eu1'], value: { lacking: [], problem: null } },
      { ...edge, nodes: ['eu2'], value: { lacking: ['eu.test'], problem: 'its\nzone is full' } },
      { role: 'edge', nodes: ['us1'], ...silent('edge-offline', '') },
    ])
    const blank = {
      state: 'issued',
      ordering: false,
      nextOrder: null,
      error: null,
      servedBy: ['gw1'],
    }
    const certificates = [...serving].map(([name, edges]) => ({
      ...blank,
      name,
      names: [name],
      edges,
    }))
    const text = listText({ certificates, gateways: [], lists: [] } as never)
    t.match(text, /all.test .* gw1, 2 of 3 edges\neu.test .* gw1, 1 of 2 edges\nnone.test .* gw1\n/)
    t.match(text, /\nus1: off, .*\neu2: its zone is full\nno edge gets none.test, /)
  },
)
