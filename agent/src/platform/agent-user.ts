/** For compiler and companion, which run as root: the user of their agent, and a key file that this user names. */
import { closeSync, existsSync, fstatSync, openSync, statSync } from 'node:fs'
import { messageOf } from '../lib/pure/error-message.ts'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { keyFromFile, missingKey, type StoreKey } from './key-file.ts'

const KEY_FILE_BYTES_MAX = 64 * 1024
/** Linux: holds on to a file without opening it, which could block, or start a device. */
const O_PATH = 0o10000000

/** The owner of `raft_dir`. Null if that says nothing: it is missing, or others may write to it too. */
export function agentUidOf(raftDir: string): number | null {
  const stats = parsedOrNull(() => statSync(raftDir))
  return stats === null || (stats.mode & 0o022) !== 0 ? null : stats.uid
}

/**
 * Reads only a small, plain file that the agent could read itself, wherever the path and its links lead.
 * @param agentUid null: unknown
 * @throws Error for the operator
 */
export function keyFromAgentsFile(file: string, id: string, agentUid: number | null): StoreKey {
  if (!existsSync(file)) throw missingKey(file)
  const held = existsSync('/proc/self/fd') ? openSync(file, O_PATH) : null
  const path = held === null ? file : `/proc/self/fd/${held}`
  try {
    const stats = held === null ? statSync(file) : fstatSync(held)
    if (!stats.isFile() || stats.size > KEY_FILE_BYTES_MAX)
      throw new Error(
        `${file} is not a key file: it must be a regular file of at most ${KEY_FILE_BYTES_MAX} bytes`,
      )
    if (stats.uid !== (agentUid ?? stats.uid))
      throw new Error(`${file} does not belong to the agent's user, who owns raft_dir`)
    return keyFromFile(path, id)
  } catch (error) {
    throw new Error(messageOf(error).replaceAll(path, () => file))
  } finally {
    if (held !== null) closeSync(held)
  }
}
