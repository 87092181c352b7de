/**
 * Implements `raft-nginx join` with a token for edges. The command creates the edge's key, has the cluster add the edge
 * to its roster (the list of edges), writes the configuration, and waits until the agent follows the log. If the set-up
 * fails, the edge is withdrawn again. Running the command again completes an interrupted set-up.
 *
 * The command sends a voter up to three steps: `check` changes nothing, `join` adds the edge, and
 * `withdraw` removes it again. The response to `check` is the `offer`, and the response to `join`
 * is the `welcome`.
 */

import type { KeyObject } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, rmdirSync, rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { CommandError, EXIT, failure, unsettled, usageError } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { hostOf, printOutcome } from '../../../host/commands.ts'
import { AUTO_RELOAD } from '../../../host/compiled-files.ts'
import { checkIsInUse } from '../../../host/config-sync.ts'
import type { Host } from '../../../host/host.ts'
import { withoutMachineConsent } from '../../../host/machine-consent.ts'
import { FailedAfterStart, setUpHost } from '../../../host/set-up.ts'
import { replaceDurably } from '../../../lib/os/files.ts'
import { sendRequest } from '../../../lib/os/http-request.ts'
import { keyText, publicKeyText } from '../../../lib/os/key-pairs.ts'
import { addressText, type HostPort } from '../../../lib/os/sockets.ts'
import { pollUntil } from '../../../lib/os/wait.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { Config } from '../../../platform/settings/config.ts'
import { isEdge } from '../../../platform/settings/tree.ts'
import { FOLLOWS } from '../../../server/edges/roster/api-types.ts'
import { createTreeKey, readTreeKey } from '../../../server/edges/roster/keys.ts'
import { labelText } from '../../../types/rules/groups.ts'
import type { JoinToken } from '../join-token.ts'
import type { EdgeWelcome } from '../messages.ts'
import { DEFAULT_PORT, defaultNodeNames } from './addresses.ts'
import { checkAndProbe, type FeedChoice, type FeedSettings, reachVoters } from './edge-addresses.ts'
import { applyAsEdge, contactVoter, type EdgeContact } from './edge-contact.ts'
import {
  alreadyANodeError,
  checkNewHost,
  type NodeOptions,
  type NodeOutcome,
  readInstalledNodeConfig,
  setUpAgain,
} from './new-node.ts'

export interface EdgeOptions extends NodeOptions {
  readonly feed?: FeedChoice
}

/**
 * The file with the edge's private key. Settings and file names say "tree", because the edges get the log along a tree
 * of connections.
 */
const KEY_FILE = 'tree.key'
/**
 * The default address of an edge's agent. It is on loopback, because no other host calls an edge's
 * HTTP port, and because the edge's real address may change.
 */
const OWN_ADDRESS = { host: '127.0.0.1', port: DEFAULT_PORT }
const POLL_MS = 100

export async function joinAsEdge(
  context: Context,
  member: HostPort,
  token: JoinToken,
  options: EdgeOptions,
): Promise<void> {
  if (options.label !== undefined) {
    throw usageError(
      'an edge gets the labels of its token, and cannot choose its own: leave out --label here, and pass --label to "join-token --edge" instead',
    )
  }

  const host = hostOf(context, options)
  // `installed` is the configuration of this host if it is a node already, and otherwise null.
  const installed = readInstalledNodeConfig(host, options)
  const { timeoutMs } = context.client
  // `busyMs` is how long the requests are repeated while the voter is overloaded.
  const open = (busyMs = 0) => contactVoter(member, token, { timeoutMs, busyMs })
  const afterSetUp =
    installed === null
      ? await joinAnew(host, await open(options.wait), options)
      : await repeatJoin(host, installed, open, options)

  const outcome = await waitUntilFollows(host, afterSetUp, options.wait)
  printOutcome(context, outcome)
  if (outcome.ready !== false) return
  const message = `the edge ${outcome.node} does not follow the cluster yet; its agent keeps trying. See: journalctl -u raft-nginx`
  throw unsettled(message)
}

/** Joins as a new edge: asks the cluster to check, then to add it, and then sets the host up. */
async function joinAnew(
  host: Host,
  contact: EdgeContact,
  options: EdgeOptions,
): Promise<NodeOutcome> {
  const ownAddress = options.address ?? OWN_ADDRESS
  const gateway = await checkNewHost(host, ownAddress, options, [ownAddress.port])

  // The key is written before the cluster gets it, so a repeated `join` continues as the same edge.
  const keyFile = join(dirname(host.places.config), KEY_FILE)
  const key = existsSync(keyFile) ? readTreeKey(keyFile) : createTreeKey()
  const names = options.node === undefined ? candidateNames(key) : [options.node]

  // The voter also tests whether it can connect to this host. `feed` has the address at which this
  // edge will feed other edges, or is null if it will feed none.
  const { offer, feed } = await checkAndProbe(
    options.feed ?? 'auto',
    options.address?.host ?? contact.ownHost,
    probe => applyAsEdge(contact, { step: 'check', names, address: null, probe }, key),
  )
  // `--config-sync` is refused unless the cluster already uses config sync.
  checkIsInUse(options, offer.hasCompanion)
  const { reached: voterAddresses, notes } = await reachVoters(offer, contact)

  const fields = { names, address: feed?.address ?? null }
  const apply = (step: 'check' | 'join' | 'withdraw') =>
    applyAsEdge(contact, { ...fields, step }, key)
  const welcome = host.dryRun ? await apply('check') : await joinWithKey(keyFile, key, apply)
  const { cluster, node, labels } = welcome

  const step = `join the cluster ${cluster} as the edge ${node}, with ${labelText(labels) ? `the labels ${labelText(labels)}` : 'no labels'}`
  host.say(host.dryRun ? `would ${step}` : step)
  if (!host.dryRun) host.say(`write ${keyFile}`)

  const voters = welcome.voters.map(voter => ({
    ...voter,
    address: voterAddresses.get(voter.id) ?? voter.address,
  }))
  const settings = {
    cluster_name: cluster,
    node_id: node,
    nodes: [{ id: node, address: addressText(ownAddress), gateway }],
    tree: { key_file: KEY_FILE, ...feed, voters },
    ...AUTO_RELOAD,
    ...withoutMachineConsent(welcome.settings),
  }
  const outcome = await setUpHost(host, {
    config: `${JSON.stringify(settings, null, 2)}\n`,
    files: host.dryRun ? [{ name: KEY_FILE, content: keyText(key) }] : [],
    // Once the agent has been started, a failure undoes nothing, and throws `FailedAfterStart`.
    keepsStarted: true,
    settings: options,
    waitMs: options.wait,
  }).catch(async error => {
    if (host.dryRun || error instanceof FailedAfterStart) throw error
    await apply('withdraw').catch(() => {
      const advice = `${node} is still listed as an edge. Run this command again, or on a voter: raft-nginx remove ${node}`
      throw unsettled(`${messageOf(error)}\n${advice}`)
    })
    deleteKeyFile(keyFile)
    throw error
  })

  const edgeNotes = [...notes, ...nameNotes(names, welcome), feedNote(feed, options)]
  const steps = [step, ...outcome.steps]
  return { ...outcome, cluster, node, steps, notes: [...edgeNotes, ...outcome.notes] }
}

/** Saves the key and sends the step `join`. A new key is deleted if the cluster has refused. */
async function joinWithKey(
  file: string,
  key: KeyObject,
  apply: (step: 'join') => Promise<EdgeWelcome>,
): Promise<EdgeWelcome> {
  const isNew = !existsSync(file)
  mkdirSync(dirname(file), { recursive: true })
  if (isNew) await replaceDurably(file, keyText(key))
  return apply('join').catch(error => {
    if (error instanceof CommandError && error.exitCode === EXIT.unsettled) {
      const advice =
        'The cluster may have added this edge. Run this command again; that does not use the token up further'
      throw unsettled(`${error.message}\n${advice}`)
    }
    if (isNew) deleteKeyFile(file)
    throw error
  })
}

function deleteKeyFile(file: string): void {
  rmSync(file, { force: true })
  if (existsSync(dirname(file)) && readdirSync(dirname(file)).length === 0) rmdirSync(dirname(file))
}

/**
 * Returns two node names to try: the host's name, and that name with a suffix from the edge's key.
 * Cloned hosts have the same host name. Behind NAT they may also have the same address, so only the
 * key tells them apart.
 */
function candidateNames(key: KeyObject): string[] {
  const [name] = defaultNodeNames(OWN_ADDRESS)
  const suffix = Buffer.from(publicKeyText(key), 'base64url').toString('hex', 0, 4)
  return [name, `${name.slice(0, 55)}-${suffix}`]
}

/** Returns a note for the operator if the edge did not get its first choice of name. */
function nameNotes([wanted]: readonly string[], { node }: EdgeWelcome): string[] {
  if (node === wanted) return []
  return [
    `the name ${wanted} is taken, so this edge is ${node}. If it replaces that host, run on a voter: raft-nginx remove ${wanted}`,
  ]
}

function feedNote(feed: FeedSettings | null, options: EdgeOptions): string {
  if (feed !== null) return `other edges can be fed at ${feed.address}`
  const why = options.feed === 'off' ? '' : ', because the voter cannot connect to it'
  return `this edge feeds no others and opens no port for them${why}`
}

/**
 * Repeats the set-up of an existing edge. It refuses if the cluster says that the edge was removed.
 * If the voter does not respond or the token has expired, the set-up still goes on, because
 * `waitUntilFollows` later shows whether the cluster accepts the edge.
 */
async function repeatJoin(
  host: Host,
  config: Config,
  open: () => Promise<EdgeContact>,
  options: EdgeOptions,
): Promise<NodeOutcome> {
  if (!isEdge(config))
    throw alreadyANodeError(config, 'lists this host as a member, but this token is for edges')

  const { feed = 'auto' } = options
  const wanted = typeof feed === 'object' ? addressText(feed) : undefined
  if (feed !== 'auto' && wanted !== config.tree.feed?.address)
    throw failure(
      '--feed cannot be changed on an existing edge. Remove this edge from the cluster, run "sudo raft-nginx host remove --purge" here, and join again',
    )

  const key = readTreeKey(config.tree.keyFile)
  const fields = { step: 'check' as const, names: [config.nodeId], address: null }
  const offer = await open()
    .then(contact => applyAsEdge(contact, fields, key))
    .catch(error => {
      if (!(error instanceof CommandError)) throw error
      // `BAD_CHANGE` means that another host has taken this edge's name.
      return error.code === 'BAD_CHANGE' ? { cluster: config.clusterName, wasEdge: false } : null
    })
  if (offer && offer.cluster !== config.clusterName)
    throw alreadyANodeError(config, 'did not make this token')
  // `wasEdge` says whether the roster has an edge with this key.
  if (offer?.wasEdge === false) throw alreadyANodeError(config, 'has removed this host')
  return setUpAgain(host, config, options)
}

/**
 * Waits until the edge is connected to a parent and receives the log. The agent's readiness does
 * not show that, because an edge that has data is ready even without a parent.
 */
async function waitUntilFollows(
  { places }: Host,
  outcome: NodeOutcome,
  waitMs: number,
): Promise<NodeOutcome> {
  // `ready` is null if no agent was started, as in a preview.
  if (outcome.ready === null) return outcome
  // If the agent is not ready, the set-up has already waited `waitMs` for it. The state is then
  // read only once.
  const timeoutMs = outcome.ready ? waitMs : 0
  const request = { socketPath: places.agentSocket, path: '/readyz?verbose', bytesMax: 65_536 }
  let state = ''
  const isFollowing = async (): Promise<boolean> => {
    const reply = await sendRequest({ ...request, timeoutMs: 2_000 }).catch(() => null)
    // The line `tree` of the response says whether the edge has a parent, or why it has none.
    state = /^\[.\]tree: (.*)$/m.exec(String(reply?.body))?.[1] ?? 'it does not answer'
    return state.startsWith(FOLLOWS) && reply?.status === 200
  }

  if (await pollUntil(isFollowing, { timeoutMs, pollMs: POLL_MS }))
    return { ...outcome, ready: true, reason: null, notes: [...outcome.notes, `it ${state}`] }
  return { ...outcome, ready: false, reason: state.startsWith(FOLLOWS) ? outcome.reason : state }
}
