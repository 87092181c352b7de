import type { Command } from 'commander'
import type { WithContext } from '../context.ts'
import { addMaintenanceCommands } from './maintenance-commands.ts'

/** The commands of all kinds of rules. */
export function addRuleCommands(program: Command, withContext: WithContext): void {
  addMaintenanceCommands(program, withContext)
}
