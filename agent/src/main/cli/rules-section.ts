/** The commands for sites and rules, in the order of `--help-all`. */

import type { Command } from '../../cli/command.ts'
import { addApplyCommands } from '../../fleet/features/apply/commands.ts'
import { addCompileCommand } from '../../fleet/features/compiler/commands.ts'
import { addExplainCommand } from '../../fleet/features/explain/commands.ts'
import { addLimitCommands } from '../../fleet/features/limits/commands.ts'
import { addPoolCommands } from '../../fleet/features/pools/commands.ts'
import { addProxyCommands } from '../../fleet/features/proxies/commands.ts'
import { addRolloutCommands, addStagingOptions } from '../../fleet/features/rollouts/commands.ts'
import { addRuleCommands } from '../../fleet/features/rules/commands.ts'
import { addSiteCommands } from '../../fleet/features/sites/commands.ts'
import { addLogsCommand } from '../../fleet/features/traffic/commands.ts'
import { addStrictCommands } from '../../store/features/strict/commands.ts'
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
