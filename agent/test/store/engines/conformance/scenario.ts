/** Logs made of an author's sample commands, and results and states as text. */

import { createHash } from 'node:crypto'
import { Prng } from '../../../../src/lib/pure/prng.ts'
import { asLogIndex, asTerm } from '../../../../src/raft/types.ts'
import type { Applied, CommittedEntry, Result } from '../../../../src/sdk/engine/state-machine.ts'
import type { Instance } from './subject.ts'

const START_MS = 1_700_000_000_000

/**
 * Returns entries from index 1: commands, repeated requests, and entries without a command, such as
 * Raft's no-ops.
 */
export function randomLog(
  samples: readonly Uint8Array[],
  { seed, length }: { readonly seed: number; readonly length: number },
): readonly CommittedEntry[] {
  const prng = new Prng(seed)
  let term = 1
  let timeMs = START_MS
  return Array.from({ length }, (_, at) => {
    if (prng.between(0, 9) === 0) term += 1
    // Clocks of leaders differ, so the time may go backwards.
    timeMs += prng.between(0, 40_000) - 5_000
    const position = { index: asLogIndex(at + 1), term: asTerm(term) }
    if (prng.between(0, 12) === 0) return { position, command: null, timeMs: 0, idempotency: null }
    // First every sample once, in order, then random ones.
    const sample = samples[at < samples.length ? at : prng.between(0, samples.length)]
    const command = sample ?? new Uint8Array(0)
    const requestHash = createHash('sha256').update(command).digest()
    const idempotency =
      prng.between(0, 4) === 0 ? { key: `request-${prng.between(0, 6)}`, requestHash } : null
    return { position, command, timeMs, idempotency }
  })
}

/** Cuts a log into batches of at most `sizeMax` entries. */
export function toBatches(
  entries: readonly CommittedEntry[],
  prng: Prng,
  sizeMax: number,
): readonly (readonly CommittedEntry[])[] {
  const batches: CommittedEntry[][] = []
  for (let at = 0; at < entries.length;) {
    const count = sizeMax === 1 ? 1 : prng.between(1, sizeMax + 1)
    batches.push(entries.slice(at, at + count))
    at += count
  }
  return batches
}

/** Applies the batches in order, each with a cluster membership. */
export async function applyAll(
  { machine }: Instance,
  batches: readonly (readonly CommittedEntry[])[],
): Promise<readonly string[]> {
  const results: string[] = []
  for (const batch of batches) {
    results.push(...(await machine.apply(batch, configurationAt(batch))).map(textOf))
  }
  return results
}

/** A made-up cluster membership. Depends on the last index only, not on the batch boundaries. */
export function configurationAt(batch: readonly CommittedEntry[]): Uint8Array {
  const index = batch.at(-1)?.position.index ?? 0
  return Uint8Array.of(Math.floor(index / 50), 7)
}

export function textOf(result: Result | null): string {
  if (result === null) return 'skipped'
  if (result.kind === 'rejected') return `rejected ${result.code}`
  return result.value === null ? 'done' : `done ${Buffer.from(result.value).toString('hex')}`
}

export function appliedText({ index, term, chainHash, configuration }: Applied): string {
  const hex = [chainHash, configuration].map(bytes => Buffer.from(bytes).toString('hex'))
  return `${index}/${term} ${hex.join(' ')}`
}

/**
 * Everything in which two replicas must agree: applied position, state hash, membership and state.
 */
export async function stateOf(instance: Instance): Promise<string> {
  return `${appliedText(instance.machine.applied())} ${await instance.digest()}`
}
