/** The commands for sites and rules, in the order of `--help-all`. */

import type { Command } from '../../cli/command.ts'
import { addApplyCommands } from '../../features/apply/commands.ts'
import { addCompileCommand } from '../../features/compiler/commands.ts'
import { addExplainCommand } from '../../features/explain/commands.ts'
import { addLimitCommands } from '../../features/limits/commands.ts'
import { addPoolCommands } from '../../features/pools/commands.ts'
import { addProxyCommands } from '../../features/proxies/commands.ts'
import { addRolloutCommands, addStagingOptions } from '../../features/rollouts/commands.ts'
import { addRuleCommands } from '../../features/rules/commands.ts'
import { addSiteCommands } from '../../features/sites/commands.ts'
import { addStrictCommands } from '../../features/strict/commands.ts'
import { addLogsCommand } from '../../features/traffic/commands.ts'
import { RULE_KINDS } from '../rule-kinds.ts'

const RULES = 'Sites and rules for all gateways:'

export function addRulesSection(program: Command): void {
  program.commandsGroup(RULES)
  addLogsCommand(addSiteCommands(program))
  addCompileCommand(addRuleCommands(program, RULE_KINDS))
  addPoolCommands(program)
  addLimitCommands(program)
  addProxyCommands(program)
  addExplainCommand(program)
  addApplyCommands(program)
  addStagingOptions(
    program,
    program.subcommands.filter(each => each.helpGroup() === RULES),
  )
  addRolloutCommands(program)
  addStrictCommands(program)
  for (const command of program.subcommands)
    if (command.helpGroup() === RULES) command.refuseEmptyArguments()
}
