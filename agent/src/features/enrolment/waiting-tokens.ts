/**
 * Join tokens that were made while the cluster could not record them: by `init`, before the agent runs, or while a member
 * runs an older release. Each waits in a file beside the CA's key, which holds no secret, until the leader has it.
 */
import {
  closeSync,
  fchmodSync,
  fsyncSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { parsedOrNull } from '../../lib/parsed-or-null.ts'
import { type TokenEntry, tokenEntry } from './messages.ts'

const NAME = /^join-token\.[0-9a-f]{32}\.json$/

export function addWaitingToken(caKey: string, entry: TokenEntry): void {
  // Root writes into a directory of the agent's user here, so the flag `wx` is needed: it follows
  // no symbolic link.
  const file = openSync(join(dirname(caKey), `join-token.${entry.hash}.json`), 'wx')
  try {
    fchmodSync(file, 0o644)
    writeSync(file, `${JSON.stringify(entry)}\n`)
    fsyncSync(file)
  } finally {
    closeSync(file)
  }
}

/** @param record resolves once the leader has recorded the token, or has refused it for good */
export async function recordWaitingTokens(
  caKey: string,
  nowMs: number,
  record: (entry: TokenEntry) => Promise<void>,
): Promise<void> {
  for (const name of readdirSync(dirname(caKey)).filter(each => NAME.test(each))) {
    const read = () => readFileSync(join(dirname(caKey), name), 'utf8')
    // The entry is null if the file is still being written, or was just recorded and deleted.
    const entry = parsedOrNull(() => tokenEntry.parse(JSON.parse(read())))
    if (entry === null) continue
    if (entry.expires > nowMs) await record(entry)
    rmSync(join(dirname(caKey), name), { force: true })
  }
}
