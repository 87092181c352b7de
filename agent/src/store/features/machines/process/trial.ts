/** Tries new code on a copy of the state, before anything of it is stored. The errors here are for the operator. */
import { randomBytes } from 'node:crypto'
import type { Result } from '../../../machine/state-machine.ts'
import { decodeBatch, type Moment } from '../formats.ts'
import type { TrialOptions } from '../protocol.ts'
import type { AgentLink } from './agent-link.ts'
import { atMoment, realTime } from './determinism.ts'
import type { Instantiate } from './instance.ts'
import { output } from './output.ts'
import { fetchSnapshot, hashOfResults, type KeptSnapshot, Replica } from './replica.ts'
import { runSlice } from './time-limit.ts'

/** The initial state goes through a snapshot after each of so many samples. */
const CUTS_MAX = 20
const SHOWN_CHARS = 80
const MOVED = 'the stored state has changed meanwhile; try again'

export class Trial {
  readonly #agent: AgentLink
  readonly #instantiate: Instantiate

  constructor(agent: AgentLink, instantiate: Instantiate) {
    this.#agent = agent
    this.#instantiate = instantiate
  }

  /** @returns the state, as the new code stores it */
  async run(options: TrialOptions): Promise<KeptSnapshot> {
    const replica = await this.#fresh()
    if (options.hasState) await this.#restore(replica, options)
    const kept = await this.#keep(replica)
    if (!options.isThorough) return kept

    const { samples } = replica.instance
    for (let cut = 1; cut <= Math.min(samples.length, CUTS_MAX); cut++) {
      const initial = await this.#fresh()
      const numbers = samples.map((_, at) => (cut + at) % samples.length)
      answers(initial, [...samples.keys()].slice(0, cut), momentAfter(initial))
      await this.#compare(initial, await this.#keep(initial), numbers)
    }
    await this.#compare(replica, kept, [...samples.keys()])
    return kept
  }

  async #fresh(): Promise<Replica> {
    return new Replica(await this.#agent.atLength('load', this.#instantiate))
  }

  #keep(replica: Replica): Promise<KeptSnapshot> {
    return this.#agent.atLength('snapshot', () => replica.keep(replica.snapshot()))
  }

  async #restore(replica: Replica, { upTo, isLenient }: TrialOptions): Promise<void> {
    const agent = this.#agent
    const stored = await fetchSnapshot(agent.source)
    if (stored === null) throw new Error(MOVED)
    await agent.atLength('restore', () => replica.restore(stored.snapshot, stored.encoded))
    while (replica.sequence < upTo) {
      const batches = await agent.source.readBatches(replica.sequence)
      if (batches === null) throw new Error(MOVED)
      await agent.atLength('apply', () => {
        for (const { bytes } of batches.slice(0, upTo - replica.sequence))
          replayBatch(replica, bytes, isLenient)
      })
    }
  }

  /** A copy that comes from the snapshot must behave like the original, which these samples change. */
  async #compare(original: Replica, kept: KeptSnapshot, samples: readonly number[]): Promise<void> {
    const copy = await this.#fresh()
    const moment = momentAfter(original)
    const snapshot = { ...kept.taken, id: 'trial', timeMs: moment.timeMs }
    const { hash } = await this.#agent.atLength('restore', () => {
      copy.restore(snapshot, kept.encoded)
      return copy.snapshot()
    })
    const expected = answers(original, samples, moment)
    for (const [at, result] of answers(copy, samples, moment).entries()) {
      const before = expected[at] as Result
      if (hashOfResults([result]).equals(hashOfResults([before]))) continue
      throw new Error(
        `samples[${samples[at]}] answers ${textOf(before)}, but after a snapshot and restore ${textOf(result)}. So they lose a part of the state, or apply is not deterministic`,
      )
    }
    if (hash !== kept.taken.stateHash)
      throw new Error(
        'a snapshot differs after a restore, so they lose or change a part of the state. The same state must give the same bytes',
      )
    original.instance.dispose()
    copy.instance.dispose()
  }
}

function momentAfter(replica: Replica): Moment {
  return { timeMs: Math.max(replica.timeMs, realTime()), seed: randomBytes(16) }
}

/** @param numbers of the samples to run */
function answers(replica: Replica, numbers: readonly number[], moment: Moment): Result[] {
  const run = (number: number): Result[] => {
    const command = { bytes: replica.instance.samples[number] as Uint8Array, idempotency: null }
    const { results, failure } = runSlice([command], each => replica.apply(each, moment.timeMs))
    if (failure === null) return results
    throw new Error(`apply fails for samples[${number}]: ${output.textOf(failure.thrown)}`)
  }
  return atMoment(moment, () => numbers.flatMap(run))
}

/** The hash of a mark does not count: the new code may write other snapshots. */
function replayBatch(replica: Replica, bytes: Uint8Array, isLenient: boolean): void {
  const batch = decodeBatch(bytes)
  const results: Result[] = []
  let fault = 'give other results than the clients were told'
  atMoment(batch, () => {
    for (const command of batch.commands) {
      try {
        results.push(replica.apply(command, batch.timeMs))
      } catch (error) {
        fault = `fail: ${output.textOf(error)}`
      }
    }
  })
  replica.sequence++
  if (isLenient || batch.commands.length === 0 || hashOfResults(results).equals(batch.hash)) return
  throw new Error(
    `the commands of ${new Date(batch.timeMs).toISOString()} ${fault}. With --replay, change only snapshot and restore; --force goes on with what the new code makes of them`,
  )
}

function textOf(result: Result): string {
  if (result.kind === 'rejected') return result.code
  const text = Buffer.from(result.value ?? []).toString()
  return text === '' ? 'nothing' : text.slice(0, SHOWN_CHARS)
}
