import { type Logger, pino } from 'pino'
import type { Config } from '../framework/config/config.ts'
import { journalHooks } from '../shared/os/journal.ts'

/** Writes JSON lines to stdout, which the agent shares with the fleet's process. */
export function agentLogger({ log, nodeId }: Pick<Config, 'log' | 'nodeId'>): Logger {
  return pino({ level: log.level, hooks: journalHooks(), base: { node: nodeId } })
}
