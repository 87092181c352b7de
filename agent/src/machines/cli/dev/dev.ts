/**
 * `raft-nginx dev FILE`: one real agent runs the state machine, and this process stands in for the operator and for nginx.
 *
 *     a save ─► file-states.ts ─► deployer.ts ─► the agent's port ──────────┐
 *     a browser ─► site.ts ─► the agent's socket for visitors ─► the machine ┴─► ../logs.ts ─► the terminal
 *
 * What must never happen: data are deleted unasked; another host or a foreign page reaches the machine.
 */
import { statSync } from 'node:fs'
import { basename } from 'node:path'
import { failure } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { parseEndpoint } from '../../../cli/endpoint.ts'
import type { DevelopMachine } from '../../../host/agent-commands.ts'
import { type DevCluster, withAgents } from '../../../host/dev.ts'
import { visitorSocketPath } from '../../../lib/os/sockets.ts'
import { harmlessLine } from '../../../lib/pure/harmless.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import type { LogLine } from '../../../types/machine-logs.ts'
import { sourceFile } from '../bundle.ts'
import { readEnvFile } from '../env-file.ts'
import { followLogs, formatLogLine } from '../logs.ts'
import { fetchMachines } from '../requests.ts'
import { Deployer } from './deployer.ts'
import { openSite } from './site.ts'

const LOGS_POLL_MS = 100

export const develop: DevelopMachine = async (given, file, { basePort, data, envFile }) => {
  // A wrong argument ends the command. Later errors do not.
  sourceFile(file)
  if (envFile !== undefined) await requireEnvFile(envFile)
  const print = (line: string): void => void given.stdout.write(`${harmlessLine(line)}\n`)
  let name: string | null = null
  const site = await openSite({ port: basePort, machineName: () => name, print })

  async function serve({ nodes, directory, socket, token, ending }: DevCluster): Promise<void> {
    const endpoint = nodes[0]?.http ?? ''
    const endpoints = nodes.map(({ http }) => parseEndpoint(http, token))
    const context: Context = { ...given, client: given.client.with({ endpoints, mayWrite: true }) }
    function onDeployed(next: string): void {
      if (name !== null && name !== next)
        print(`${next} has a database of its own; ${name} keeps its data`)
      name = next
    }
    // With `--data`, the last good version runs even if the file is broken now.
    const { machines } = await fetchMachines(context)
    const earlier = machines
      .filter(each => each.file === basename(file))
      .sort((a, b) => b.deployedAt - a.deployedAt)
    if (earlier[0] !== undefined) onDeployed(earlier[0].name)
    site.passTo(visitorSocketPath(socket))
    given.stdout.write(`Serving ${file}. Each save deploys it again, and Ctrl-C stops.

  site   http://localhost:${basePort}  for visitors, who reach only what is public
  agent  ${endpoint}         for "raft-nginx --endpoint", and all of /fsm/NAME/${token === null ? '' : `\n  token  ${token}  for commands that change the cluster, in RAFT_NGINX_TOKEN`}
  data   ${data === null ? 'lost when you stop; --data DIRECTORY keeps them' : directory}

`)
    const printLog = (line: LogLine): unknown =>
      given.stdout.write(`${formatLogLine(line, `v${line.version}`)}\n`)
    await Promise.all([
      followLogs(context, { pollMs: LOGS_POLL_MS }, printLog, ending),
      new Deployer(context, { file, envFile, endpoint, print, onDeployed }).run(ending),
    ])
    // A stopping agent waits for the site's connections. It would be killed meanwhile, and leave its temporary files.
    site.close()
  }

  await withAgents(given, { nodes: 1, basePort, data, hasSocket: true }, serve).finally(site.close)
}

async function requireEnvFile(path: string): Promise<void> {
  if (parsedOrNull(() => statSync(path).isFile()) === false)
    throw failure(`--env-file ${path}: dev reads it at each save, so it must be a regular file`)
  await readEnvFile(path, true)
}
