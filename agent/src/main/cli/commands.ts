/** The list of commands, in the order of `--help-all`. short-programs.ts loads the frequent ones alone. */

import { addAclCommands } from '../../access/tokens/commands.ts'
import {
  addBackupCommands,
  addReplayOptions,
  addScheduleCommands,
  addVerifyCommand,
} from '../../backup/commands.ts'
import type { Command } from '../../cli/command.ts'
import { addContextCommands } from '../../cluster/contexts/commands.ts'
import { addEdgeCommands } from '../../cluster/edges/commands.ts'
import { addJoinCommands, addTlsCommands } from '../../cluster/join/commands.ts'
import { addRotateCommands } from '../../cluster/rotation/commands.ts'
import { addTakeoverCommands } from '../../cluster/two-hosts/commands.ts'
import { addAgentCommands, type Services } from '../../host/agent-commands.ts'
import { addHostCommands } from '../../host/commands.ts'
import { addNginxCommands } from '../../host/nginx-commands.ts'
import { addOperatorCommands } from '../../host/operators.ts'
import { addKvCommands } from '../../keys/api/commands.ts'
import { addMachineCommands, developMachine } from '../../machines/commands.ts'
import { addCertCommands } from '../../sites/certificates/commands.ts'
import { addConfigSyncCommands } from '../../sites/config-sync/commands.ts'
import { addWebhookCommands } from '../../sites/status/webhook/commands.ts'
import { addTopCommand } from '../../sites/traffic/commands.ts'
import { addHistoryCommands } from '../../sites/undo/commands.ts'
import { addCompiler } from './compiler-program.ts'
import { addRulesSection } from './rules-section.ts'
import { addStatusSection } from './status/status.ts'

const FOR_HOST =
  /^(?:init|join|join-token|restore|tls|nginx|companion|host|operators|agent|relay|dev|config)$/

export function addCommands(program: Command, services: Services): void {
  program.commandsGroup('Keys:')
  addKvCommands(program)
  program.commandsGroup('State machines:')
  addMachineCommands(program, addReplayOptions, async (...args) =>
    (await import('./machine-backup.ts')).exportFromBackup(...args),
  )
  addRulesSection(program)
  program.commandsGroup('History:')
  addHistoryCommands(program)
  program.commandsGroup('Cluster:')
  addJoinCommands(program)
  addStatusSection(program)
  addEdgeCommands(program)
  addTakeoverCommands(program)
  addTopCommand(program)
  addWebhookCommands(program)
  addVerifyCommand(addScheduleCommands(program))
  addBackupCommands(program)
  addContextCommands(program)
  program.commandsGroup('Security:')
  addOperatorCommands(program)
  addAclCommands(program)
  addTlsCommands(program)
  addRotateCommands(program)
  program.commandsGroup('nginx:')
  addNginxCommands(program)
  addCertCommands(program)
  addConfigSyncCommands(program)
  addCompiler(program)
  program.commandsGroup('Agents:')
  addHostCommands(program)
  addAgentCommands(program, services, developMachine)
  for (const command of program.subcommands) if (FOR_HOST.test(command.name())) command.onThisHost()
}
