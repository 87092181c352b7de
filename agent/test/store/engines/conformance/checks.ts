/** The rules for state machines, one check for each. */

import { deepStrictEqual, rejects, strictEqual } from 'node:assert'
import { readFileSync, writeFileSync } from 'node:fs'
import { Prng } from '../../../../src/lib/pure/prng.ts'
import { asLogIndex, asTerm } from '../../../../src/raft/types.ts'
import type { CommittedEntry } from '../../../../src/sdk/engine/state-machine.ts'
import { appliedText, applyAll, configurationAt, stateOf, textOf, toBatches } from './scenario.ts'
import { type Instance, identityOf, type Subject, within } from './subject.ts'

export interface Setting {
  readonly subject: Subject
  /** a directory for this check only */
  readonly directory: string
  readonly log: readonly CommittedEntry[]
  readonly seed: number
}

export interface Check {
  /** what must hold, as shown to the author */
  readonly rule: string
  /**
   * Rejects if the rule is broken. Resolves with `not applicable` if the rule does not concern this
   * kind of state machine.
   */
  run(setting: Setting): Promise<unknown>
}

const BATCH_MAX = 9

async function opened({ subject, directory }: Setting, name: string): Promise<Instance> {
  const instance = subject.create(within(directory, name))
  await instance.machine.open(identityOf(name))
  return instance
}

async function singly(setting: Setting, name = 'singly'): Promise<Instance> {
  const instance = await opened(setting, name)
  await applyAll(instance, toBatches(setting.log, new Prng(0), 1))
  return instance
}

/** Returns the state after `log`, applied entry by entry without interruption. */
export async function expectation(setting: Setting): Promise<string> {
  const instance = await singly(setting, 'expectation')
  const whole = await stateOf(instance)
  await instance.machine.close()
  return whole
}

const batches: Check = {
  rule: 'results and state do not depend on batch boundaries',
  async run(setting) {
    const one = await singly(setting)
    const other = await opened(setting, 'batched')
    await applyAll(other, toBatches(setting.log, new Prng(setting.seed), BATCH_MAX))
    strictEqual(await stateOf(other), await stateOf(one))
    await Promise.all([one.machine.close(), other.machine.close()])
  },
}

const replay: Check = {
  rule: 'after close and open, with entries repeated, it continues with the same results and state',
  async run(setting) {
    const { log, seed, subject, directory } = setting
    const prng = new Prng(seed)
    const place = within(directory, 'replayed')
    let instance = subject.create(place)
    await instance.machine.open(identityOf('replayed'))
    for (const batch of toBatches(log, prng, BATCH_MAX)) {
      const end = batch.at(-1)?.position.index ?? 0
      const replayed = prng.between(0, 6)
      const first = Math.max(0, end - batch.length - replayed)
      const entries = log.slice(first, end)
      const results = await instance.machine.apply(entries, configurationAt(entries))
      const skipped = results.filter(result => result === null).length
      strictEqual(skipped, end - batch.length - first, 'applied entries are skipped')
      if (prng.between(0, 3) === 0) await instance.machine.checkpoint()
      // At least once, and early: a lost part of the state shows in later results.
      if (end < BATCH_MAX || (end > 2 * BATCH_MAX && prng.between(0, 3) > 0)) continue
      const before = await stateOf(instance)
      await instance.machine.close()
      instance = subject.create(place)
      const applied = await instance.machine.open(identityOf('replayed'))
      await catchUp(instance, log.slice(0, end), applied.index)
      strictEqual(await stateOf(instance), before, 'the state after close and open')
    }
    const whole = await stateOf(instance)
    await instance.machine.close()
    strictEqual(whole, await expectation(setting))
  },
}

/** Applies the entries after `applied`, as the node does after a restart. */
export async function catchUp(
  instance: Instance,
  log: readonly CommittedEntry[],
  applied: number,
): Promise<void> {
  const rest = log.slice(applied)
  if (rest.length > 0) await instance.machine.apply(rest, configurationAt(log))
}

const snapshots: Check = {
  rule: 'a snapshot does not change later, and another node can continue from it',
  async run(setting) {
    const { log, directory } = setting
    const half = Math.floor(log.length / 2)
    const one = await opened(setting, 'one')
    await applyAll(one, toBatches(log.slice(0, half), new Prng(1), BATCH_MAX))
    const taken = await stateOf(one)
    const view = await one.machine.snapshot()
    await applyAll(one, toBatches(log.slice(half), new Prng(2), BATCH_MAX))
    const file = within(directory, 'snapshot')
    await view.writeTo(file)
    view.release()
    const other = await opened(setting, 'other')
    // The restore must remove all of this.
    await applyAll(other, toBatches(log.slice(0, Math.floor(half / 2)), new Prng(3), BATCH_MAX))
    const inspected = await other.machine.inspect(file)
    strictEqual(
      appliedText(inspected),
      appliedText(view.applied),
      'the position that inspect returns',
    )
    const restored = await other.machine.restore(file)
    strictEqual(
      appliedText(restored),
      appliedText(view.applied),
      'the position that restore returns',
    )
    strictEqual(await stateOf(other), taken, 'the state after restore')
    await applyAll(other, toBatches(log.slice(half), new Prng(4), BATCH_MAX))
    strictEqual(await stateOf(other), await stateOf(one), 'the state after the same entries')
    await Promise.all([one.machine.close(), other.machine.close()])
  },
}

const damage: Check = {
  rule: 'inspect refuses a snapshot with one changed byte',
  async run(setting) {
    const one = await singly(setting)
    // Snapshots in a format of the author's own are verified by the checksum of the transfer,
    // before `inspect`.
    if (one.hasOwnFiles) {
      await one.machine.close()
      return 'not applicable'
    }
    const view = await one.machine.snapshot()
    const file = within(setting.directory, 'snapshot')
    await view.writeTo(file)
    view.release()
    const bytes = readFileSync(file)
    const prng = new Prng(setting.seed)
    const other = await opened(setting, 'other')
    for (let round = 0; round < 8; round++) {
      const changed = Buffer.from(bytes)
      const at = prng.between(0, bytes.length)
      changed[at] = (changed[at] ?? 0) ^ (1 << prng.between(0, 8))
      const damaged = within(setting.directory, `damaged-${round}`)
      writeFileSync(damaged, changed)
      await rejects(async () => other.machine.inspect(damaged), Error, `byte ${at}`)
    }
    return Promise.all([one.machine.close(), other.machine.close()])
  },
}

const entryOrder: Check = {
  rule: 'missing entries and entries of another history are refused, and change nothing',
  async run(setting) {
    const instance = await singly(setting)
    const before = await stateOf(instance)
    const last = setting.log.at(-1)
    if (last === undefined) return
    const { index, term } = last.position
    const at = (index: number, term: number): CommittedEntry => {
      return { ...last, position: { index: asLogIndex(index), term: asTerm(term) } }
    }
    const { machine } = instance
    await rejects(async () => machine.apply([at(index + 2, term)], NO_MEMBERS), { name: 'Gap' })
    await rejects(async () => machine.apply([at(index + 1, term - 1)], NO_MEMBERS), { name: 'Gap' })
    await rejects(async () => machine.apply([at(index, term + 1)], NO_MEMBERS), {
      name: 'Divergence',
    })
    deepStrictEqual(await machine.apply([last], NO_MEMBERS), [null], 'an applied entry is skipped')
    strictEqual(await stateOf(instance), before)
    await machine.close()
  },
}
const NO_MEMBERS = new Uint8Array(0)

const rejections: Check = {
  rule: 'rejected commands and queries change nothing',
  async run(setting) {
    const instance = await opened(setting, 'rejecting')
    for (const entry of setting.log) {
      const before = await instance.digest()
      strictEqual(await instance.digest(), before, 'the same queries again')
      const [result] = await instance.machine.apply([entry], NO_MEMBERS)
      if (result?.kind !== 'rejected') continue
      strictEqual(await instance.digest(), before, `${textOf(result)} at ${entry.position.index}`)
    }
    await instance.machine.close()
  },
}

const idempotencyKeys: Check = {
  rule: 'a repeated request is executed once, and gets its first result again',
  async run(setting) {
    const instance = await opened(setting, 'twice')
    let index = 0
    for (const [at, sample] of setting.subject.data.samples.entries()) {
      const idempotency = { key: `once-${at}`, requestHash: Buffer.alloc(32, at) }
      const next = (request = idempotency): CommittedEntry => {
        const position = { index: asLogIndex(++index), term: asTerm(1) }
        return { position, command: sample, timeMs: 1_700_000_000_000, idempotency: request }
      }
      const [first] = await instance.machine.apply([next()], NO_MEMBERS)
      const after = await instance.digest()
      const [again] = await instance.machine.apply([next()], NO_MEMBERS)
      strictEqual(textOf(again ?? null), textOf(first ?? null), 'the first result')
      const reused = { ...idempotency, requestHash: Buffer.alloc(32, 255) }
      const [other] = await instance.machine.apply([next(reused)], NO_MEMBERS)
      strictEqual(textOf(other ?? null), 'rejected KEY_REUSED')
      strictEqual(await instance.digest(), after, 'the state after repeated requests')
    }
    await instance.machine.close()
  },
}

export const CHECKS: readonly Check[] = [
  batches,
  replay,
  snapshots,
  damage,
  entryOrder,
  rejections,
  idempotencyKeys,
]
