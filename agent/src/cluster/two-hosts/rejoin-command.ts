/**
 * Implements `raft-nginx rejoin MEMBER`, which brings a node back after a takeover has removed it.
 * In a takeover, one voter removes the others and continues alone. The command stops the agent,
 * sets the node's old data aside, and joins the surviving cluster through `MEMBER`. nginx keeps
 * serving meanwhile. After an interruption at any step, running the command again completes it.
 */

import { existsSync, readFileSync, statSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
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
import { replaceDurably } from '../../lib/os/files.ts'
import { createKeyPair, keyText } from '../../lib/os/key-pairs.ts'
import { addressText, type HostPort } from '../../lib/os/sockets.ts'
import { assert } from '../../lib/pure/assert.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { sendToOperatorPort } from '../../platform/agent-client.ts'
import { askAgent } from '../../platform/gather/members.ts'
import { unwrapKeyFile } from '../../platform/key-file.ts'
import type { Config } from '../../platform/settings/config.ts'
import { UNIT, UNITS } from '../../platform/settings/installation-paths.ts'
import type { Identity } from '../../raft/types.ts'
import { nextFile } from '../../store/peers/credentials.ts'
import {
  reportNode,
  requireJoinToken,
  sendApplication,
  type Welcome,
  waitUntilVoter,
} from '../join/commands.ts'
import { OLD_COPY_FILE, REJOIN_FILE } from '../repair/repair-files.ts'
import { STANDING_PATH, standing } from './api-types.ts'
import { createStandingAsker, incarnationDigest } from './declarations.ts'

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
  const performed = await performAll(steps, { dryRun: context.preview, say })
  const done = outcomeOf(performed, rejoinPlan.notes)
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

// The steps of `raft-nginx rejoin` that change the files of a node that a takeover has removed. The
// node's old data is moved aside, and in a cluster with join tokens it gets a new key and
// certificate. `via` is the address of a voter of the surviving cluster.

export interface RejoinPlan {
  /** The steps to run before the data is set aside. */
  readonly before: readonly Step[]
  /** The steps to run once the data is set aside. */
  readonly after: readonly Step[]
  readonly notes: readonly string[]
}

/**
 * Checks that the cluster at `via` would accept this node, and returns the steps. It changes
 * nothing.
 * @throws CommandError
 */
function planRejoin(context: Context, config: Config, via: string): Promise<RejoinPlan> {
  if (config.inMemory)
    throw failure(
      'this node keeps its data in memory, so it needs no rejoin: set "join" in its configuration, and restart it',
    )
  // Only a cluster that manages its own CA has join tokens.
  return config.caKey === undefined
    ? planWithoutToken(config, via)
    : planWithToken(context, config, via)
}

/**
 * Plans a rejoin with a join token. The node creates a new key, and applies to `member` for a
 * certificate. The function `sendApplication` sends that application; with `step: 'check'`, the cluster only
 * tests it.
 */
async function planWithToken(
  context: Context,
  config: Config,
  member: string,
): Promise<RejoinPlan> {
  const contact = { member, token: requireJoinToken(context), timeoutMs: context.client.timeoutMs }
  const { publicKey, privateKey } = createKeyPair()
  const application = {
    names: [config.nodeId],
    raftBind: raftBindOf(config),
    voter: config.join?.voter ?? true,
    publicKey: keyText(publicKey),
  }

  const { cluster } = await sendApplication(contact, { ...application, step: 'check' })
  if (cluster !== config.clusterName) {
    throw failure(
      `${member} belongs to the cluster ${cluster}, but this node belongs to ${config.clusterName}`,
    )
  }

  // `welcome` is the cluster's response to the application. It has the node's certificate and the CAs' certificates.
  let welcome: Welcome | null = null
  const admit = actStep(`join as ${config.nodeId}, with a certificate from ${member}`, async () => {
    welcome = await sendApplication(contact, { ...application, step: 'join' })
  })
  const install = actStep('replace the key and the certificates of this node', () => {
    assert(welcome !== null, 'the node has joined')
    // The key file holds the secret that encrypts the private keys of the sites' certificates. It
    // arrives encrypted for this node's new key.
    const keyFile = welcome.keyFile ? unwrapKeyFile(welcome.keyFile, privateKey) : null
    return replaceCredentials(config, welcome, { key: keyText(privateKey), keyFile })
  })
  return { before: [admit], after: [install], notes: [] }
}

/**
 * Plans a rejoin in a cluster without join tokens. Without a token, nothing shows that the operator has named the right
 * cluster. To prevent a mistake, the data is set aside only if the voter at `via` confirms that a takeover has removed
 * this node, or if the data is known to be an old copy.
 */
async function planWithoutToken(config: Config, via: string): Promise<RejoinPlan> {
  const request = { path: STANDING_PATH, timeoutMs: 5_000, parse: standing.parse }
  const voterState = await askAgent(sendToOperatorPort, { address: via }, request).catch(error => {
    throw failure(`${via} does not answer as an agent, so nothing was changed: ${messageOf(error)}`)
  })

  const incarnation = readIncarnation(config)
  // Each takeover lists in `lost` the digests of the data directories that it removed.
  const isRemoved =
    incarnation === null ||
    voterState.takeovers.some(({ lost }) => lost.includes(incarnationDigest(incarnation)))
  if (!voterState.hasLeader) throw failure(`${via} has no leader. Nothing was changed`)
  if (!isRemoved && !existsSync(join(config.raftDir, OLD_COPY_FILE)))
    throw failure(
      `rejoin is only for a node that has gone back in time, or that a takeover has removed, and ${via} knows of no such takeover. Nothing was changed`,
    )

  const role = config.join?.voter === false ? ' --replica' : ''
  const add = `raft-nginx members add ${config.nodeId} ${raftBindOf(config)}${role}`
  return { before: [], after: [], notes: [`On ${voterState.node}, run: ${add}`] }
}

function raftBindOf({ nodes, nodeId }: Config): string {
  return nodes.find(({ id }) => id === nodeId)?.raftBind ?? ''
}

/**
 * Returns the id of the node's data directory: null if there is no data, and '' if it is
 * unreadable.
 */
function readIncarnation({ raftDir }: Config): string | null {
  const file = join(raftDir, 'identity.json')
  if (!existsSync(file)) return null
  const text = readFileSync(file, 'utf8')
  return parsedOrNull(() => (JSON.parse(text) as Identity).incarnation) ?? ''
}

/** Whether an earlier attempt has set the data aside, and no agent has started since. */
function isSetAside(config: Config): boolean {
  return readIncarnation(config) === null && existsSync(join(config.raftDir, REJOIN_FILE))
}

/**
 * Moves the data aside. At its next start the node joins through `via`, whatever its configuration
 * says. This uses the same mechanism as the repair of a damaged log.
 */
async function setDataAside(config: Config, via: string): Promise<void> {
  const { setEverythingAside, repairPathsOf } = await import('../repair/repair.ts')
  const rejoin = {
    via: [via],
    voter: config.join?.voter ?? true,
    former: readIncarnation(config) ?? '',
    since: new Date().toISOString(),
  }
  await asOwnerOf(config.raftDir, () =>
    setEverythingAside(repairPathsOf(config), rejoin, { why: 'before-rejoin', wallMs: Date.now() }),
  )
}

async function replaceCredentials(
  { peers, caKey, certificates }: Config,
  { authorities, certificate }: Welcome,
  { key, keyFile }: { readonly key: string; readonly keyFile: string | null },
): Promise<void> {
  assert(peers?.kind === 'certificates' && caKey !== undefined, 'the node renews its certificate')
  // The cluster may have a new CA by now, so the old CA's key is deleted, and so are the files of
  // an unfinished renewal. A voter fetches the current CA key after it has joined.
  const outdatedFiles = [caKey, ...[peers.cert, peers.key, caKey].map(nextFile)]
  const texts = new Map([
    [peers.ca, authorities.join('')],
    [peers.key, key],
    [peers.cert, peers.cert === peers.key ? certificate + key : certificate],
    ...(keyFile === null ? [] : [[certificates.keyFile, keyFile] as const]),
  ])
  await asOwnerOf(dirname(caKey), async () => {
    for (const file of outdatedFiles) await rm(file, { force: true })
    for (const [file, text] of texts) await replaceDurably(file, text)
  })
}

/**
 * Runs `work` as the owner of the directory. New files then belong to the agent's user. This also
 * keeps that user from redirecting root's writes with a symbolic link.
 */
async function asOwnerOf(directory: string, work: () => Promise<unknown>): Promise<void> {
  const { uid, gid } = statSync(directory)
  const switchesUser = process.geteuid?.() === 0 && uid !== 0
  const oldUmask = process.umask(0o077)
  const oldGid = process.getegid?.() ?? 0
  try {
    if (switchesUser) process.setegid?.(gid)
    if (switchesUser) process.seteuid?.(uid)
    await work()
  } finally {
    if (switchesUser) process.seteuid?.(0)
    if (switchesUser) process.setegid?.(oldGid)
    process.umask(oldUmask)
  }
}
