/** Writes a series as the leader does. */

import { packAndEncrypt } from '../../src/backup/archive/archive.ts'
import { fullBackupPath, logFilePath } from '../../src/backup/archive/names.ts'
import type { Storage } from '../../src/backup/storage/storage.ts'
import { ByteWriter } from '../../src/lib/pure/bytes.ts'
import { encodeEntry } from '../../src/raft/codec.ts'
import { asLogIndex, asTerm, type Entry } from '../../src/raft/types.ts'
import { encodeEnvelope } from '../../src/store/node/envelope.ts'

export class SeriesWriter {
  keyFile = ''
  agentJson = '{}'
  readonly #storage: Storage
  readonly #recipient: string
  readonly #series: string

  constructor(storage: Storage, recipient: string, series = 'prod-0000000a/') {
    this.#storage = storage
    this.#recipient = recipient
    this.#series = series
  }

  /** @returns its path */
  full(data: Uint8Array, at: { index: number; timeMs: number }): Promise<string> {
    return this.#put(fullBackupPath(this.#series, at), data, { kind: 'full', ...at })
  }

  log(entries: readonly Entry[], timeMs: number): Promise<string> {
    const writer = new ByteWriter()
    for (const entry of entries) encodeEntry(writer, entry)
    const first = entries[0]?.index ?? 0
    const index = entries.at(-1)?.index ?? 0
    const path = logFilePath(this.#series, { first, index, timeMs })
    return this.#put(path, writer.view(), { kind: 'log', index, timeMs })
  }

  async #put(
    path: string,
    data: Uint8Array,
    fields: { kind: 'full' | 'log'; index: number; timeMs: number },
  ): Promise<string> {
    const manifest = { format: 1, cluster: 'prod', node: 'node0', version: '1.2.0', ...fields }
    const label = { manifest, keyFile: this.keyFile, agentJson: this.agentJson }
    const content = packAndEncrypt(label, { bytes: data.length, content: [data] }, this.#recipient)
    await this.#storage.put(path, content)
    return path
  }
}

export function commandAt(
  index: number,
  timeMs: number,
  command: Uint8Array = Buffer.of(0),
): Entry {
  const payload = encodeEnvelope({ timeMs, idempotency: null, command })
  return { index: asLogIndex(index), term: asTerm(1), kind: 'command', payload }
}
