import { readdirSync } from 'node:fs'
import { basename, join } from 'node:path'
import { parsedOrNull } from '../../agent/src/lib/pure/parsed-or-null.ts'
import { agentPid } from './agent-server.ts'
import type { NodePlace } from './layout.ts'
import { commandLine, withDescendants } from './processes.ts'

const TITLE = 'raft-nginx machine'

/** The ids of the processes of a node's state machines, oldest first. */
export function machineProcesses(node: NodePlace): number[] {
  const agent = agentPid(node)
  return agent === null
    ? []
    : withDescendants(agent).filter(pid => commandLine(pid).startsWith(TITLE))
}

/** The directories of a node's databases, uploads and exports. */
export function machineDirectories({ dataDirectory }: NodePlace): string[] {
  const entriesOf = (directory: string): string[] =>
    (parsedOrNull(() => readdirSync(directory)) ?? []).flatMap(name =>
      name.startsWith('of-') ? entriesOf(join(directory, name)) : join(directory, name),
    )
  return entriesOf(join(dataDirectory, 'modules')).filter(path => basename(path) !== 'tmp')
}
