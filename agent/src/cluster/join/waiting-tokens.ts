/**
 * Keeps the join tokens that were made while the cluster could not record them: by `init` before
 * the agent runs, or while there is no leader. Each token waits
 * in a file `join-token.HASH.json` beside the CA's key, until the agent has sent it to the leader.
 * The file does not hold the token's secret.
 */
import {
  closeSync,
  fchmodSync,
  fsyncSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { type TokenEntry, tokenEntry } from './messages.ts'

const FILE_NAME = /^join-token\.[0-9a-f]{32}\.json$/

/**
 * Writes a token's file.
 * @param entry the token's hash, role, expiry and number of uses
 */
export function addWaitingToken(caKeyPath: string, entry: TokenEntry): void {
  // This runs as root, in a directory that the agent's user can write. That user could plant a
  // symbolic link under this name. The flag `wx` fails in that case instead of following the link.
  const file = openSync(join(dirname(caKeyPath), `join-token.${entry.hash}.json`), 'wx')
  try {
    fchmodSync(file, 0o644)
    writeFileSync(file, `${JSON.stringify(entry)}\n`)
    fsyncSync(file)
  } finally {
    closeSync(file)
  }
}

/**
 * Passes each waiting token that has not expired to `record`, and deletes its file.
 * @param record resolves once the leader has recorded the token, or has refused it for good
 */
export async function recordWaitingTokens(
  caKeyPath: string,
  nowMs: number,
  record: (entry: TokenEntry) => Promise<void>,
): Promise<void> {
  for (const name of readdirSync(dirname(caKeyPath)).filter(file => FILE_NAME.test(file))) {
    const read = () => readFileSync(join(dirname(caKeyPath), name), 'utf8')
    // The entry is null if the file is still being written, or was just recorded and deleted.
    const entry = parsedOrNull(() => tokenEntry.parse(JSON.parse(read())))
    if (entry === null) continue
    if (entry.expires > nowMs) await record(entry)
    rmSync(join(dirname(caKeyPath), name), { force: true })
  }
}
