/**
 * Implements `raft-nginx rejoin MEMBER`, which brings a node back after a takeover has removed it.
 * In a takeover, one voter removes the others and continues alone. The command stops the agent,
 * sets the node's old data aside, and joins the surviving cluster through `MEMBER`. nginx keeps
 * serving meanwhile. After an interruption at any step, running the command again completes it.
 */

import { existsSync } from 'node:fs'
import { failure } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { localAddress, requireConfig } from '../../cli/local-agent.ts'
import { fetchStatusAsNode } from '../../cli/member-statuses.ts'
import { parseConfig, readConfigText } from '../../host/agent-files.ts'
import { hostOf, printOutcome, type SetUpOptions } from '../../host/commands.ts'
import type { Host } from '../../host/host.ts'
import { must } from '../../host/programs.ts'
import { setUpHost } from '../../host/set-up.ts'
import { actStep, checkStep, outcomeOf, performAll, type Step } from '../../host/steps.ts'
import { isActive } from '../../host/systemd.ts'
import { addressText, type HostPort } from '../../lib/os/sockets.ts'
import type { Config } from '../../platform/settings/config.ts'
import { UNIT, UNITS } from '../../platform/settings/installation-paths.ts'
import { reportNode, waitUntilVoter } from '../join/commands.ts'
import { isSetAside, planRejoin, setDataAside } from './rejoin-files.ts'
import { createStandingAsker } from './standing.ts'

interface Options extends SetUpOptions {
  readonly config?: string
}

export async function rejoin(context: Context, member: HostPort, options: Options): Promise<void> {
  // With `--config`, the operator stops and starts the agent, so the command does not manage any
  // services, and `host` is null.
  const host = options.config === undefined ? hostOf(context, options) : null
  const config = host === null ? requireConfig(options.config ?? '') : installedConfig(host)
  const memberAddress = addressText(member)
  const { nodeId: node, clusterName: cluster } = config
  if (await isReadyInSameCluster(config, memberAddress)) {
    return printOutcome(context, outcomeOf([], [`${node} is a member of that cluster already`]))
  }

  const rejoinPlan = await planRejoin(context, config, memberAddress)
  const hasService = host?.systemd.runs === true
  // An `actStep` has a description, an action, and optionally a test of whether it is already done.
  // A `checkStep` changes nothing.
  const steps = [
    hasService
      ? stopStep()
      : checkStep('check that the agent is stopped', () => requireAgentStopped(config)),
    ...rejoinPlan.before,
    actStep(
      `move the data of ${node} to ${config.raftDir}/damaged: writes that only it has are kept there`,
      () => setDataAside(config, memberAddress),
      () => isSetAside(config),
    ),
    ...rejoinPlan.after,
    ...(hasService ? [restartStep()] : []),
  ]

  const say = (line: string) => void (context.json || context.stdout.write(`${line}\n`))
  const done = outcomeOf(
    await performAll(steps, { dryRun: context.preview, say }),
    rejoinPlan.notes,
  )
  if (!hasService || context.preview) {
    const start = context.preview ? [] : ['Now start the agent, and restart its relay and compiler']
    return printOutcome(context, { ...done, notes: [...start, ...done.notes] })
  }

  // Start the agent, and wait until it has joined. With `keepsStarted`, nothing is undone once the
  // agent runs.
  const started = await setUpHost(host, { waitMs: options.wait, keepsStarted: true })
  const outcome = {
    ...started,
    cluster,
    node,
    changed: true,
    steps: [...done.steps, ...started.steps],
    notes: [...started.notes, ...done.notes],
  }
  reportNode(context, host, await waitUntilVoter(host, outcome, options.wait))
}

function installedConfig(host: Host): Config {
  if (!existsSync(host.places.config))
    throw failure('this host is not a node: use "raft-nginx join"')
  return parseConfig(host, readConfigText(host.places.config))
}

/**
 * Returns true if this node is ready, and already belongs to the same cluster as the member with
 * the address `via`.
 */
async function isReadyInSameCluster(config: Config, via: string): Promise<boolean> {
  const status = await fetchStatusAsNode(config)
  if (status?.members.some(({ id, address }) => id === config.nodeId && address === via)) {
    throw failure(`${via} is this node itself: name the host whose data you keep`)
  }
  return status?.ready === true && status.members.some(({ address }) => address === via)
}

/** Fails if this node's agent still responds. */
async function requireAgentStopped(config: Config): Promise<void> {
  const [address = '', raftBind = ''] = [config.server.listen, config.transport.listen].map(
    localAddress,
  )
  // Any response to the request for the node's state shows that its agent runs.
  if ((await createStandingAsker(config)({ id: config.nodeId, address, raftBind })) !== null)
    throw failure(
      `this node's agent is still running at ${address}: stop it, and repeat this command`,
    )
}

/**
 * Returns the step that stops the agent's systemd unit. `must` runs a program, and throws if it
 * fails.
 */
function stopStep(): Step {
  return {
    ...actStep(`systemctl stop ${UNIT}`, () => must('systemctl', ['stop', UNIT])),
    undo: () => {
      must('systemctl', ['start', UNIT])
      return `systemctl start ${UNIT}`
    },
  }
}

/**
 * Returns the step that restarts the other running services, such as the relay. They still have the
 * node's old key or data in memory.
 */
function restartStep(): Step {
  const args = ['restart', ...UNITS.filter(unit => unit !== UNIT && isActive(unit))]
  return actStep(
    `systemctl ${args.join(' ')}`,
    () => must('systemctl', args),
    () => args.length === 1,
  )
}
