/**
 * Defines the commands `context` and `ui`, with which an operator manages a cluster from another
 * host, such as their own computer. A context is a saved name for a cluster's endpoints, its CA and a token.
 * cli/target.ts chooses the context for a command, and cli/tls.ts verifies the server.
 */

import { existsSync } from 'node:fs'
import { InvalidArgumentError } from 'commander'
import type { Command } from '../../cli/command.ts'
import { failure } from '../../cli/command-error.ts'
import { type Context, printResult } from '../../cli/context.ts'
import { LOCAL } from '../../cli/context-file.ts'
import { certificateProblem, requireConfig } from '../../cli/local-agent.ts'
import { fetchStatusAsNode } from '../../cli/member-statuses.ts'
import { parseClusterCa } from '../../cli/tls.ts'
import { shellWord } from '../../lib/pure/shell-word.ts'
import { installationPaths } from '../../platform/settings/installation-paths.ts'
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

// Implements `context invite`, which runs on a member. It prints the `context add` command with which an operator
// reaches this cluster from another host: the voters' addresses and the fingerprint of the cluster's CA. The output is
// not secret. But the operator must get it from a real member, because the other host will trust whichever CA the
// command names.

async function printInvitation(
  context: Context,
  { config: file }: { readonly config: string },
): Promise<void> {
  if (!existsSync(file)) throw failure(`there is no ${file}: run this on a member of the cluster`)
  const config = requireConfig(file)
  // `peers` holds the files with which agents authenticate each other, and `caKey` is the path of
  // the CA's private key.
  if (config.peers?.kind !== 'certificates' || config.caKey === undefined) {
    throw failure(
      `${file} has no peer_tls.ca_key, which an invitation needs. If this cluster was not set up with "init" and "join", see topics/tokens-and-remote-access.md in the manual`,
    )
  }

  // The status is requested with this node's own key, so this user must be able to read that key.
  const problem = certificateProblem(config)
  if (problem !== null) throw failure(`${problem}; run this with sudo`)
  const status = await fetchStatusAsNode(config)
  if (status === null) throw failure('the agent of this host does not answer; is it running?')

  const endpoints = status.members
    .filter(({ role, address }) => role === 'voter' && address !== '')
    .map(({ address }) => `https://${address}`)
    .join()
  // Compute the fingerprints of the certificates in the CA's file.
  const clusterCa = parseClusterCa(config.peers.ca, 'peer_tls.ca').join()

  // A context is a saved name for a cluster's endpoints, CA and token. Derive a valid name for the
  // context from the cluster's name. `local` is reserved for the agent on the same host.
  const safeName = config.clusterName.replace(/[^\w.-]/g, '-').replace(/^[_.-]+/, '')
  const name = safeName === '' || safeName === LOCAL ? 'cluster' : safeName.slice(0, 64)

  const command = `raft-nginx context add ${name} --endpoint ${shellWord(endpoints)} --cluster-ca ${clusterCa}`
  const text = `Run this on your computer. It asks for a token; "sudo raft-nginx acl add --role admin" makes one.

  ${command}

A pipeline needs these variables, and RAFT_NGINX_TOKEN:

  RAFT_NGINX_ENDPOINT=${shellWord(endpoints)}
  RAFT_NGINX_CLUSTER_CA=${clusterCa}`
  printResult(context, { endpoints: endpoints.split(','), clusterCa, command }, text)
}
