/** The commands for sites and rules, in the order of `--help-all`. */

import { addStrictCommands } from '../../access/strict/commands.ts'
import type { Command } from '../../cli/command.ts'
import { addApplyCommands } from '../../sites/apply/commands.ts'
import { addCompileCommand } from '../../sites/compiler/agent/commands.ts'
import { addExplainCommand } from '../../sites/explain/commands.ts'
import { addLimitCommands } from '../../sites/limits/commands.ts'
import { addPoolCommands } from '../../sites/pools/commands.ts'
import { addRuleCommands } from '../../sites/rules/commands.ts'
import { addProxyCommands } from '../../sites/rules/proxies/commands.ts'
import { addSiteCommands } from '../../sites/site/commands.ts'
import { addRolloutCommands, addStagingOptions } from '../../sites/stages/commands.ts'
import { addLogsCommand } from '../../sites/traffic/commands.ts'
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
