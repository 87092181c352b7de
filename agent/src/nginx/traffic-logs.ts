/** The two files into which nginx writes a line for each request. features/traffic/collect/collector.ts has the overview. */
import { join } from 'node:path'

/** As in traffic-http.conf: the first log gets the lines of the first turn after Unix time 0. */
export const TURN_MS = 2_500
/** nginx holds a line back for at most this long. */
export const FLUSH_MS = 500

/**
 * nginx's master opens the logs and follows links, so only its user may write to their directory. The workers and the agent
 * empty them, and share a group.
 */
export const TRAFFIC_MODES = { directory: 0o750, log: 0o660 } as const

export function trafficLogs(directory: string): string[] {
  return [join(directory, '0.log'), join(directory, '1.log')]
}
