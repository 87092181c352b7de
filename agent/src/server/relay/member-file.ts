/**
 * The agent keeps the addresses of the members in a file, so that the relay finds them without it. The file is only a hint:
 * without it the relay begins with `nodes` of the configuration.
 */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { z } from 'zod'
import type { Clock } from '../../lib/os/clock.ts'
import { replaceDurably } from '../../lib/os/files.ts'
import { parseHostPort } from '../../lib/os/sockets.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import { NODE_ID } from '../../lib/pure/node-id.ts'
import type { Config } from '../../platform/settings/config.ts'
import { asNodeId } from '../../raft/types.ts'
import type { MemberAddress, MemberStatus } from '../../store/api/node-api.ts'

export type KnownMember = Pick<MemberAddress, 'id' | 'address' | 'raftBind'>

const hostPort = z.string().refine(text => parseHostPort(text) !== null)

export const knownMember = z.object({
  id: z.string().regex(NODE_ID).transform(asNodeId),
  address: hostPort,
  raftBind: hostPort,
})

const content = z.object({ cluster: z.string(), members: z.array(knownMember) })

export interface MemberFile {
  readonly path: string
  /** A file of another cluster, as before a restore, is ignored. */
  readonly cluster: string
}

const CHECK_MS = 250
const RETRY_MS = 60_000
/** The relay asks all of them, and a cluster may have hundreds of replicas. Voters come first. */
const MEMBERS_MAX = 16

/** Writes the file whenever the members have changed. */
export function keepMemberFile(
  { path, cluster }: MemberFile,
  current: () => readonly MemberStatus[],
  { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
): void {
  let written = ''
  let seen: readonly MemberStatus[] | null = null
  let dueAt = 0
  const check = async (): Promise<void> => {
    const all = current()
    if (all === seen || clock.now() < dueAt) return
    dueAt = Number.POSITIVE_INFINITY
    const members = all
      .filter(({ address, raftBind }) => address !== '' && raftBind !== '')
      .sort((a, b) => Number(b.role === 'voter') - Number(a.role === 'voter'))
      .slice(0, MEMBERS_MAX)
      .map(({ id, address, raftBind }) => ({ id, address, raftBind }))
    const text = `${JSON.stringify({ cluster, members })}\n`
    try {
      if (members.length > 0 && text !== written) await replaceDurably(path, text)
      written = text
      seen = all
      dueAt = 0
    } catch (error) {
      logger.warn({ err: error }, `cannot write ${path}: the relay may not find all members`)
      dueAt = clock.now() + RETRY_MS
    }
  }
  clock.every(CHECK_MS, () => void check())
  void check()
}

/** Null if the file is missing, damaged or of another cluster. */
export async function readMemberFile(file: MemberFile): Promise<readonly KnownMember[] | null> {
  try {
    const { cluster, members } = content.parse(JSON.parse(await readFile(file.path, 'utf8')))
    return cluster === file.cluster ? members : null
  } catch {
    return null
  }
}

/** Where the agent lists the members for the relay: with its data, which outlive a reboot; or else beside its socket. */
export function memberFileOf({ inMemory, raftDir, server, clusterName }: Config): MemberFile {
  const path = inMemory ? `${server.socket}.members` : join(raftDir, 'members.json')
  return { path, cluster: clusterName }
}
