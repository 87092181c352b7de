import { type Logger, pino } from 'pino'
import { journalHooks } from '../lib/os/journal.ts'
import type { Config } from '../platform/settings/config.ts'

/** Writes JSON lines to stdout, for the agent, its site manager and the relay. */
export function agentLogger({ log, nodeId }: Pick<Config, 'log' | 'nodeId'>): Logger {
  return pino({ level: log.level, hooks: journalHooks(), base: { node: nodeId } })
}
