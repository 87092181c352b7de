/**
 * Brings the traffic logs back after somebody has deleted them, or after a boot without systemd. nginx would otherwise fill
 * deleted files, which nobody can empty, or count nothing. Only the user of its master may write to their directory.
 */
import { existsSync } from 'node:fs'
import { dirname } from 'node:path'
import { messageOf } from '../../lib/error-message.ts'
import { uptimeMs } from '../../nginx/nginx-processes.ts'
import { mendTrafficFiles, trafficGroupOf } from '../../nginx/traffic-logs.ts'

export interface TrafficKeeperOptions {
  /** `traffic.directory` */
  readonly trafficDirectory: string | null
  readonly agentSocket: string
  readonly log: (text: string, level?: 'warning') => void
}

export class TrafficKeeper {
  readonly #options: TrafficKeeperOptions
  /** ms since boot */
  #createdAt = Number.NEGATIVE_INFINITY
  #failure = ''

  constructor(options: TrafficKeeperOptions) {
    this.#options = options
  }

  /** Whether an nginx that has read its configuration at this time may lack the lines that count. */
  isMissedBy(loadedAt: number | null): boolean {
    return loadedAt !== null && loadedAt < this.#createdAt
  }

  /** @param master process id; null: nginx does not run */
  look(master: number | null): void {
    const { trafficDirectory: directory, agentSocket, log } = this.#options
    // The agent's directory names the group.
    if (directory === null || !existsSync(dirname(agentSocket))) return
    try {
      if (!mendTrafficFiles(directory, trafficGroupOf(agentSocket))) return
      this.#createdAt = uptimeMs()
      // It reopens its logs, as after a rotation. A reload may have to wait.
      if (master !== null) process.kill(master, 'SIGUSR1')
      log(`created the missing traffic logs in ${directory}`)
    } catch (error) {
      const failure = `cannot create the traffic logs: ${messageOf(error)}`
      if (failure !== this.#failure) log(failure, 'warning')
      this.#failure = failure
    }
  }
}
