import { join } from 'node:path'
import type { Config } from '../platform/settings/config.ts'
import type { MemberFile } from '../server/relay/member-file.ts'

/** Where the agent lists the members for the relay: with its data, which outlive a reboot; or else beside its socket. */
export function memberFileOf({ inMemory, raftDir, server, clusterName }: Config): MemberFile {
  const path = inMemory ? `${server.socket}.members` : join(raftDir, 'members.json')
  return { path, cluster: clusterName }
}
