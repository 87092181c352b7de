/** Manages a local cluster: see `USAGE`. */

import { resolve } from 'node:path'
import { parseLabels } from '../agent/src/platform/settings/labels.ts'
import { clusterCommand } from './lib/advice.ts'
import { agentPid } from './lib/agent-server.ts'
import { parseLine, runProgram, UsageError } from './lib/command-line.ts'
import { placeToReset, startDemo } from './lib/demo.ts'
import { addEdge, removeEdge } from './lib/edges.ts'
import { DEFAULT_SHAPE, type NodePlace, nodeOf, type Place, seenBy } from './lib/layout.ts'
import { add, anyNodeOf, remove } from './lib/membership.ts'
import {
  deleteCluster,
  down,
  isRunning,
  kill,
  killGateway,
  pause,
  reloadGateway,
  resume,
  start,
  startNginx,
  stop,
  wipe,
} from './lib/operations.ts'
import {
  existingDirectory,
  existingPlace,
  SHAPE_HELP,
  SHAPE_OPTIONS,
  wantedPlace,
} from './lib/options.ts'
import { restoreCluster } from './lib/restoration.ts'
import { statusText, viewCluster } from './lib/status.ts'

const USAGE = `Manages a raft-nginx cluster on this host. Its nodes are node0, node1, ..., each with an agent and an nginx.

usage: cluster up [options]         start everything that does not run, and wait until the cluster is ready
       cluster down [--data DIR]    stop all processes; the data stays
       cluster reset [options] [--stop]
                                    delete all data and saved options; a cluster that was running starts anew on
                                    the same ports, unless --stop (or --yes) is given
       cluster status [--data DIR] [--json]
       cluster kill NODE            send SIGKILL to the agent
       cluster stop NODE            send SIGTERM to the agent
       cluster start NODE           start the agent and wait until it is ready
       cluster pause | resume NODE  send SIGSTOP or SIGCONT to the agent
       cluster wipe NODE            stop the agent and delete its data
       cluster add NODE [--replica] add a new node and wait until it votes; a replica never votes
       cluster add-edge NODE [--label NAME=VALUE]... [--feeds] [--no-nginx]
                                    add an edge and wait until it has the data; with --feeds it may feed others
       cluster remove NODE          remove a node or an edge from the cluster and stop its processes; its data stays
       cluster restore FILE [options]
                                    create a new cluster from a backup; its nodes must not have data
       cluster kill-nginx | start-nginx | reload-nginx NODE

options:
${SHAPE_HELP}

A command gives up on a node after 30 s without progress, plus 30 s for every 200 MB of data.
Exit status: 0 success, 1 failure, 2 bad usage.
`

/** option → the only command that has it */
const OWN_OPTIONS = {
  replica: 'add',
  label: 'add-edge',
  feeds: 'add-edge',
  stop: 'reset',
  yes: 'reset',
}

type Values = ReturnType<typeof parse>['values']
type Command = (place: Place, id: string, values: Values) => Promise<string> | string

/** A command for a member or an edge of the cluster. */
function member(act: (place: Place, node: NodePlace) => Promise<string> | string): Command {
  return (place, id) => {
    const node = nodeOf(place, id)
    return act(seenBy(place, node), node)
  }
}

const NODE_COMMANDS: Readonly<Record<string, Command>> = {
  kill: member(async (_, node) =>
    (await kill(node)) ? `${node.id} is killed` : `${node.id} was not running`,
  ),
  stop: member(async (_, node) => stopped(node)),
  start: member(async (place, node) => started(place, node)),
  pause: member((_, node) => {
    pause(node)
    return `${node.id} is paused`
  }),
  resume: member((_, node) => {
    resume(node)
    return `${node.id} is resumed`
  }),
  wipe: async (place, id) => {
    await wipe(anyNodeOf(place, id))
    const done = `${id} is stopped and its data removed`
    if (!place.nodes.some(node => node.id === id)) return done
    return `${done}. The other members refuse it until it was removed and added again:\n${steps(place, [`remove ${id}`, `add ${id}`])}`
  },
  add: async (place, id, values) => {
    const edge = values.replica ?? false
    const next = await add(place, id, { edge })
    return `${id} has joined${edge ? ' as a replica' : ' and votes'}\n${statusText(await viewCluster(next))}`
  },
  'add-edge': async (place, id, { label = [], feeds = false, 'no-nginx': noNginx }) => {
    const nginx = place.shape.nginx && !noNginx
    const next = await addEdge(place, id, { labels: parseLabels(label), feeds, nginx })
    return `${id} has joined as an edge\n${statusText(await viewCluster(next))}`
  },
  remove: async (place, id) => {
    const next = await (nodeOf(place, id).edge ? removeEdge : remove)(place, id)
    return `${id} was removed\n${statusText(await viewCluster(next))}`
  },
  'kill-nginx': member(async (_, node) =>
    (await killGateway(node))
      ? `nginx of ${node.id} is killed`
      : `nginx of ${node.id} was not running`,
  ),
  'start-nginx': member(async (place, node) =>
    (await startNginx(place, node))
      ? `nginx of ${node.id} is running`
      : `nginx of ${node.id} is running already`,
  ),
  'reload-nginx': member(async (place, node) => {
    await reloadGateway(place, node)
    return `nginx of ${node.id} is reloaded`
  }),
}

const CLUSTER_COMMANDS: Readonly<Record<string, (values: Values) => Promise<string>>> = {
  up: values => bringUp(wantedPlace(values)),
  down: end,
  reset,
  status: async ({ data, json }) => {
    const view = await viewCluster(existingPlace(data))
    return json ? JSON.stringify(view, null, 2) : statusText(view)
  },
}

process.exitCode = await runProgram('cluster', async () => {
  console.log(await perform())
  return 0
})

async function perform(): Promise<string> {
  const { values, positionals } = parse()
  if (values.help) return USAGE
  const [name = '', nodeId, ...more] = positionals
  if (more.length > 0) throw new UsageError(`unexpected arguments: ${more.join(' ')}`)
  const misplaced = Object.entries(OWN_OPTIONS).find(
    ([option, of]) => option in values && of !== name,
  )
  if (misplaced) throw new UsageError(`--${misplaced[0]} can only be used with ${misplaced[1]}`)
  const command = Object.hasOwn(NODE_COMMANDS, name) ? NODE_COMMANDS[name] : undefined
  if (command !== undefined) {
    if (nodeId === undefined) throw new UsageError(`${name} needs a node, such as node0`)
    return command(existingPlace(values.data), nodeId, values)
  }
  if (name === 'restore') return restored(nodeId, values)
  if (nodeId !== undefined) throw new UsageError(`${name} takes no argument "${nodeId}"`)
  const shared = Object.hasOwn(CLUSTER_COMMANDS, name) ? CLUSTER_COMMANDS[name] : undefined
  if (shared !== undefined) return shared(values)
  throw new UsageError(name === '' ? 'a command is missing' : `unknown command ${name}`)
}

function parse() {
  const options = {
    ...SHAPE_OPTIONS,
    json: { type: 'boolean' },
    replica: { type: 'boolean' },
    label: { type: 'string', multiple: true },
    feeds: { type: 'boolean' },
    stop: { type: 'boolean' },
    yes: { type: 'boolean' },
    help: { type: 'boolean', short: 'h' },
  } as const
  return parseLine({ options, allowPositionals: true })
}

async function bringUp(place: Place): Promise<string> {
  const interrupt = new AbortController()
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.once(signal, () => interrupt.abort(new Error(`interrupted by ${signal}`)))
  }
  const { began, refused } = await startDemo(place, interrupt.signal)
  const strangers = refused.map(
    ({ node: { id }, reason }) =>
      `${id} may not take part: ${reason}\nTo add it as a new node:\n${steps(place, [`remove ${id}`, `wipe ${id}`, `add ${id}`])}\n`,
  )
  const text = strangers.join('') + statusText(await viewCluster(place))
  return began ? `ready\n${text}` : `the cluster is running already\n${text}`
}

/** Commands to type, one a line. */
function steps({ directory }: Place, commands: readonly string[]): string {
  return commands.map(words => `  ${clusterCommand(directory, words)}`).join('\n')
}

async function restored(file: string | undefined, values: Values): Promise<string> {
  if (file === undefined) throw new UsageError('restore needs the file of a backup')
  const place = await restoreCluster(wantedPlace(values), resolve(file))
  return `restored\n${statusText(await viewCluster(place))}`
}

async function end({ data }: Values): Promise<string> {
  const directory = existingDirectory(data)
  const count = directory === null ? 0 : await down(directory)
  return count === 0
    ? 'no process was running'
    : `stopped ${count} processes; the data is in ${directory}`
}

async function reset(values: Values): Promise<string> {
  const directory = existingDirectory(values.data)
  const place = directory === null ? null : placeToReset(directory)
  const hasOptions = Object.keys(SHAPE_OPTIONS).some(name => name !== 'data' && name in values)
  if (place === null)
    return hasOptions ? bringUp(wantedPlace(values)) : 'there is no cluster to reset'
  // Before anything is deleted, because the options may be wrong.
  const next = wantedPlace(values, { ...DEFAULT_SHAPE, basePort: place.shape.basePort })
  const startsAnew = (isRunning(place) || hasOptions) && !values.stop && !values.yes
  await down(place.directory)
  deleteCluster(place)
  const deleted = `the data in ${directory} is deleted`
  if (!startsAnew) return `${deleted}; the next start creates an empty cluster`
  console.log(`${deleted}; starting an empty cluster`)
  return bringUp(next)
}

async function stopped(node: NodePlace): Promise<string> {
  const how = await stop(node)
  if (how === 'killed') throw new Error(`${node.id} did not exit after SIGTERM and was killed`)
  return how === 'ended' ? `${node.id} is stopped` : `${node.id} was not running`
}

async function started(place: Place, node: NodePlace): Promise<string> {
  const how = await start(place, node)
  if (how === 'ready') return `${node.id} is ready`
  if (how === 'ran') return `${node.id} is running already`
  const running = place.nodes.filter(other => agentPid(other) !== null).length
  return `${node.id} is running, but there is no leader: only ${running} of ${place.nodes.length} agents run`
}
