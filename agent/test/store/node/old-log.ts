import { encodeConfiguration } from '../../../src/raft/codec.ts'
import type { Configuration } from '../../../src/raft/configuration.ts'
import { asLogIndex, asTerm, type Identity } from '../../../src/raft/types.ts'
import type { LogStore } from '../../../src/store/log/log-store.ts'
import { encodeEnvelope } from '../../../src/store/node/envelope.ts'

/** Fills an empty log as an earlier release has left it: with this configuration and these commands, all committed. */
export async function fillOldLog(
  log: LogStore,
  identity: Identity,
  configuration: Configuration,
  commands: readonly string[],
): Promise<void> {
  const term = asTerm(1)
  const entries = [
    { kind: 'configuration' as const, payload: encodeConfiguration(configuration) },
    ...commands.map(text => ({
      kind: 'command' as const,
      payload: encodeEnvelope({ timeMs: 1, idempotency: null, command: Buffer.from(text) }),
    })),
  ].map((entry, at) => ({ ...entry, term, index: asLogIndex(at + 1) }))
  await log.open(identity)
  const hardState = { term, vote: null, commit: asLogIndex(entries.length) }
  await log.persist({ hardState, truncateFrom: null, entries, floor: asLogIndex(0) })
  await log.close()
}
