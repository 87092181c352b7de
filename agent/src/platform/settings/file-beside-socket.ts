import type { Config } from './config.ts'

/**
 * Returns the path for a file that should outlive a restart of the agent, or null if there is no
 * place for one. The file lies beside the agent's socket, which is in a memory file system on an
 * installed host. The data directory is never used, because a new node refuses to start if that
 * directory has an unknown file.
 */
export function fileBesideSocket(config: Config, extension: string): string | null {
  const { server, raftDir, inMemory } = config
  const isUsable = server.socket !== null && !inMemory && !server.socket.startsWith(`${raftDir}/`)
  return isUsable ? `${server.socket}.${extension}` : null
}
