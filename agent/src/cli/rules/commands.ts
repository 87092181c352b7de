import type { Command } from 'commander'
import type { WithContext } from '../context.ts'
import { addCanaryCommands } from './canary-commands.ts'
import { addLimitCommands } from './limit-commands.ts'
import { addMaintenanceCommands } from './maintenance-commands.ts'
import { addPoolCommands } from './pool-commands.ts'

/** The commands of all kinds of rules. */
export function addRuleCommands(program: Command, withContext: WithContext): void {
  addPoolCommands(program, withContext)
  addCanaryCommands(program, withContext)
  addLimitCommands(program, withContext)
  addMaintenanceCommands(program, withContext)
}
