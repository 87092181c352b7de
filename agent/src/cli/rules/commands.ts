import type { Command } from 'commander'
import type { WithContext } from '../context.ts'
import { addAddressCommands } from './address-commands.ts'
import { addCanaryCommands } from './canary-commands.ts'
import { addGeneralCommands } from './general-commands.ts'
import { addLimitCommands } from './limit-commands.ts'
import { addMaintenanceCommands } from './maintenance-commands.ts'
import { addPatternCommands } from './pattern-commands.ts'
import { addPoolCommands } from './pool-commands.ts'

/** The commands of all kinds of rules. */
export function addRuleCommands(program: Command, withContext: WithContext): void {
  addGeneralCommands(program, withContext)
  addAddressCommands(program, withContext)
  addPatternCommands(program, withContext)
  addPoolCommands(program, withContext)
  addCanaryCommands(program, withContext)
  addLimitCommands(program, withContext)
  addMaintenanceCommands(program, withContext)
}
