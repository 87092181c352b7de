/** Runs a local cluster in the foreground: see `USAGE`. */

import { alreadyRunning, clusterCommand, programCommand } from './lib/advice.ts'
import { parseLine, runProgram } from './lib/command-line.ts'
import { startDemo } from './lib/demo.ts'
import { type DemoSite, startDemoSite } from './lib/demo-site.ts'
import { followCluster } from './lib/follow.ts'
import { agentUrl, gatewayUrl, type Place } from './lib/layout.ts'
import { down, isRunning } from './lib/operations.ts'
import { SHAPE_HELP, SHAPE_OPTIONS, wantedPlace } from './lib/options.ts'

const USAGE = `Starts a raft-nginx cluster and a demo site on this host, and runs in the foreground. Ctrl-C stops all processes. The
data stays for the next run.

usage: run [options]

  --no-site           start neither the demo site nor its backends, which use the ports P+91 and P+92
${SHAPE_HELP}
`

/** State machines that serve the keys of the quick start. */
const KEY_MACHINES = ['sqlite-kv', 'level-kv']

process.exitCode = await runProgram('run', async () => {
  const options = {
    ...SHAPE_OPTIONS,
    'no-site': { type: 'boolean' },
    help: { type: 'boolean', short: 'h' },
  } as const
  const { help, 'no-site': isBare, ...values } = parseLine({ options }).values
  if (!help) return runCluster(wantedPlace(values), !isBare)
  console.log(USAGE)
  return 0
})

/** @returns the exit code */
async function runCluster(place: Place, hasSite: boolean): Promise<number> {
  if (isRunning(place)) {
    throw new Error(alreadyRunning(place.directory))
  }
  const interrupt = new AbortController()
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    // Ignores further signals, so that this process does not exit before the cluster has stopped.
    process.on(signal, () => interrupt.abort(new Error('interrupted while starting')))
  }
  console.log(`starting ${place.nodes.length} nodes, and waiting until they have elected a leader`)
  let site: DemoSite | null = null
  try {
    const { refused } = await startDemo(place, interrupt.signal)
    for (const { node, reason } of refused) console.log(`${node.id} may not take part: ${reason}`)
    if (hasSite) site = await startDemoSite(place, interrupt.signal)
    interrupt.signal.throwIfAborted()
    console.log(welcome(place, site?.text ?? ''))
    await followCluster(place, interrupt.signal)
  } catch (error) {
    if (!interrupt.signal.aborted) throw error
  } finally {
    console.log('stopping')
    await down(place.directory).finally(() => site?.stop())
  }
  console.log(`stopped; the data is in ${place.directory}`)
  return 0
}

function welcome(place: Place, site: string): string {
  const { directory, nodes, shape } = place
  const urls = nodes.map(node => (shape.nginx ? gatewayUrl(node) : agentUrl(node)))
  const shown = urls.map(url => url.replace('http://127.0.0.1', 'localhost'))
  const at = (index: number) => shown[index % shown.length] ?? ''
  const gateways = nodes.map(
    (node, index) => `  ${node.id}  ${urls[index]}  agent ${agentUrl(node)}  log ${node.agentLog}`,
  )
  const keyCommands = `Try, in another terminal:

  curl -XPOST ${at(0)}/key -d '{"user1": "batman"}'
  curl ${at(0)}/key/user1
  curl ${at(1)}/key/user1
  curl -XPOST ${at(1)}/key -d '{"user2": "robin"}'
  curl -XDELETE ${at(2)}/key/user2`
  const otherMachine = `This cluster was created with --machine ${shape.machine}, so it has no keys such as ${at(0)}/key/user1.
To start over with an empty key-value store, press Ctrl-C and run: ${clusterCommand(directory, 'reset')}

In another terminal:
`
  return `
raft-nginx is ready.

${gateways.join('\n')}
  page  ${nodes.map(agentUrl)[0]}/ui/
  data  ${directory}${shape.inMemory ? ' (in memory: lost at the end)' : ''}
${site && `\n${site}\n`}
${KEY_MACHINES.includes(shape.machine) ? keyCommands : otherMachine}
  curl ${at(0)}/status
  ${programCommand(place, 'status')}
  ${clusterCommand(directory, 'status')}
  ${clusterCommand(directory, `kill ${nodes[0]?.id}`)}
  ${clusterCommand(directory, `start ${nodes[0]?.id}`)}

Where the manual or a message says "raft-nginx", type "scripts/raft-nginx".
Press Ctrl-C to stop the cluster.
`
}
