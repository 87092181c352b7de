/**
 * Defines the commands `context` and `ui`, with which an operator manages a cluster from another
 * host, such as a laptop. A context is a saved name for a cluster's endpoints, its CA and a token.
 * cli/target.ts chooses the context for a command, and cli/tls.ts verifies the server.
 */
import { InvalidArgumentError } from 'commander'
import type { Command } from '../../cli/command.ts'
import { installationPaths } from '../../platform/settings/installation-paths.ts'
import { printInvitation } from './invitation.ts'
import {
  addContext,
  listContexts,
  removeContext,
  setContext,
  showContext,
  useContext,
} from './saved.ts'
import { openUi } from './ui.ts'

const EPILOGUE = `
A context is a name for a cluster's endpoints, its CA and your token. Commands
reach it over TLS. The contexts are in ~/.config/raft-nginx/contexts.json, or
below $XDG_CONFIG_HOME.

A pipeline needs no file, only the variables RAFT_NGINX_ENDPOINT,
RAFT_NGINX_CLUSTER_CA and RAFT_NGINX_TOKEN.`

const NAME = ['<name>', 'name of the context'] as const
const NO_CHECK = ['--no-check', 'save it without asking the cluster'] as const

export function addContextCommands(program: Command): void {
  const group = program
    .command('context')
    .description('save clusters under names, to manage them from another host over TLS')
    .examples(
      'sudo raft-nginx context invite     on a member: prints the "context add" line',
      'raft-nginx context add prod --endpoint 10.0.0.1,10.0.0.2 --cluster-ca sha256:…',
      'raft-nginx --context prod status',
      'raft-nginx context use local       back to the agent on this host',
    )
    .addHelpText('after', EPILOGUE)

  // `offline()` keeps an invalid endpoint or token in the environment from making the command fail.
  const command = (name: string, description: string): Command =>
    group.command(name).description(description).offline()
  command(
    'add',
    'save --endpoint, --cluster-ca and the token under a name. At a terminal it asks for a missing token',
  )
    .argument(...NAME)
    .option(...NO_CHECK)
    .examples(
      'raft-nginx context add prod --endpoint 10.0.0.1,10.0.0.2 --cluster-ca sha256:…',
      'raft-nginx context add web --endpoint https://ops.example/ui/ --token-file token',
    )
    .writes(addContext)
  command('set', 'replace the endpoints, the CA or the token of a context')
    .argument(...NAME)
    .option(...NO_CHECK)
    .examples('raft-nginx context set prod --token-file token')
    .writes(setContext)
  command('use', 'make a context the current one; "local": the agent on this host')
    .argument(...NAME)
    .writes(useContext)
  command('list', 'list the contexts').reads(listContexts)
  command('show', 'show a context, without its token')
    .argument('[name]', 'name of the context (default: the one that commands use now)')
    .reads(showContext)
  command('remove', 'delete a context from the file. Its token stays valid')
    .argument(...NAME)
    .writes(removeContext)
  command('invite', 'print the "context add" line for this cluster; as root, on any member')
    .option('--config <file>', 'configuration of the agent', installationPaths('').config)
    .reads(printInvitation)

  program
    .command('ui')
    .description("serve the cluster's web page to you alone, and open it in the browser")
    .option('--port <port>', 'port on 127.0.0.1 (default: a free one)', parsePort)
    .option('--no-open', 'only print the URL')
    .examples('raft-nginx ui', 'raft-nginx --context prod ui --no-open --port 8080')
    .runs(openUi)
}

function parsePort(text: string): number {
  if (/^[0-9]{1,5}$/.test(text) && Number(text) <= 65_535) return Number(text)
  throw new InvalidArgumentError('It must be a number up to 65535.')
}
