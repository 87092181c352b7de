/**
 * Holds the steps that `raft-nginx init` and `join` share: check that the host can become a node,
 * write the node's configuration and certificates, start its agent, wait until it is ready, and
 * print the result. Both commands can be repeated, so this file also handles a host that is already
 * a node.
 *
 * In the options and settings, `gateway` is the URL at which clients reach this host's nginx. In an
 * outcome, `ready` says whether the agent is ready, and is null if no agent was started.
 */

import type { KeyObject } from 'node:crypto'
import { existsSync, readdirSync } from 'node:fs'
import { CommandError, failure, unsettled } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { requireConfig } from '../../../cli/local-agent.ts'
import { fetchStatusAsNode } from '../../../cli/member-statuses.ts'
import type { FirstData, HostFile } from '../../../host/agent-files.ts'
import { printOutcome, type SetUpOptions } from '../../../host/commands.ts'
import { AUTO_RELOAD } from '../../../host/compiled-files.ts'
import { checkIsInUse, untilNoneStarts } from '../../../host/config-sync.ts'
import type { Host } from '../../../host/host.ts'
import { isWildcard, overlaps } from '../../../host/own-server.ts'
import { checkHost, FailedAfterStart, setUpHost } from '../../../host/set-up.ts'
import type { Outcome } from '../../../host/steps.ts'
import { codeOf } from '../../../lib/os/files.ts'
import { keyText } from '../../../lib/os/key-pairs.ts'
import { addressText, type HostPort, parseHostPort } from '../../../lib/os/sockets.ts'
import { pollUntil } from '../../../lib/os/wait.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { Config } from '../../../platform/settings/config.ts'
import { isLoopback } from '../../../platform/settings/cross-checks.ts'
import type { RawSettings } from '../../../platform/settings/overrides.ts'
import { isEdge } from '../../../platform/settings/tree.ts'
import { type Labels, labelText, selects } from '../../../types/rules/groups.ts'
import { storesTokens } from '../../../types/token-advice.ts'
import { toleranceOf } from '../../../types/tolerance.ts'
import { checkOwnAddress, raftAddress } from './addresses.ts'

/** The setting `peer_tls` of a new node. The paths are relative to `agent.json`. */
const PEER_TLS_FILES = {
  ca: 'tls/ca.pem',
  cert: 'tls/node.pem',
  key: 'tls/node.key',
  ca_key: 'tls/ca.key',
}
const POLL_MS = 100
const LABELS_WAIT_MS = 3_000
const START_ANEW_ADVICE =
  'To delete that node with its data, run: sudo raft-nginx host remove --purge'

export interface NodeOptions extends SetUpOptions {
  readonly address?: HostPort
  readonly node?: string
  readonly gateway?: string
  readonly label?: Labels
  readonly withoutNginx?: boolean
}

export interface NewNode {
  readonly cluster: string
  readonly node: string
  readonly address: HostPort
  readonly gateway: string | undefined
  /** Further settings for `agent.json`. */
  readonly settings: RawSettings
  /** The certificates of the CAs, in PEM. */
  readonly authorities: readonly string[]
  readonly certificate: string
  readonly key: KeyObject
  readonly caKey?: KeyObject
  /**
   * The content of the file `certificates.key_file`, whose keys encrypt the private keys of sites.
   */
  readonly keyFile: string | null
  /**
   * Set if the cluster is restored from a backup: the backup's data, and a file that records which
   * backup was used.
   */
  readonly restored?: { readonly data: FirstData; readonly origin: HostFile } | undefined
}

export interface NodeOutcome extends Outcome {
  readonly cluster: string
  readonly node: string
}

/**
 * Returns this host's configuration, or null if the host is not a node yet.
 * @throws CommandError if the host is already a node, and the options contradict that node's configuration
 */
export function readInstalledNodeConfig(
  { places }: Host,
  { address, node, gateway, withoutNginx }: NodeOptions,
): Config | null {
  if (!existsSync(places.config)) return null
  const config = requireConfig(places.config)

  if (address && addressText(address) !== ownAddress(config))
    throw failure(
      `this host is already the node ${config.nodeId}, at ${ownAddress(config)}. To move it, change its addresses in ${config.file} and run: sudo raft-nginx host refresh --listen 8100`,
    )
  if (node && node !== config.nodeId) throw alreadyANodeError(config, 'cannot be renamed')
  if (withoutNginx && !config.withoutNginx)
    throw alreadyANodeError(
      config,
      'lists this host as a gateway, so --without-nginx does not apply',
    )
  if (gateway && config.nodes.every(entry => entry.gateway !== gateway.replace(/\/+$/, ''))) {
    throw failure(`to change "gateway", edit ${config.file} and run: sudo raft-nginx host refresh`)
  }
  return config
}

/**
 * Returns the error for a host that is already a node, when the command's options do not fit that node.
 * @param difference ends the sentence "this host is already the node …, which"
 */
export function alreadyANodeError(config: Config, difference: string): CommandError {
  const node = `${config.nodeId} (${ownAddress(config)}) of the cluster ${config.clusterName}`
  return failure(
    `this host is already the ${isEdge(config) ? 'edge' : 'node'} ${node}, which ${difference}. ${START_ANEW_ADVICE}`,
  )
}

export function ownAddress({ nodes, nodeId }: Config): string {
  return nodes.find(({ id }) => id === nodeId)?.address ?? ''
}

/**
 * Checks that this host can become a node, and changes nothing.
 * @param ports the ports on which the agent will listen
 * @returns the URL by which other hosts will reach its gateway, if that is known
 */
export async function checkNewHost(
  host: Host,
  address: HostPort,
  options: NodeOptions,
  ports: readonly number[] = [address.port, raftAddress(address).port],
): Promise<string | undefined> {
  const { data } = host.places
  if (existsSync(data) && readdirSync(data).some(name => name !== 'lost+found')) {
    throw failure(`${data} is not empty: it may hold an earlier node. ${START_ANEW_ADVICE}`)
  }

  const own = await checkOwnAddress(address, ports)
  if (options.withoutNginx) return undefined
  // The check prints nothing here, because the set-up repeats it and prints the warnings then.
  // `listen` is the address at which nginx will serve the store.
  const { listen } = await checkHost({ ...host, say: () => {} }, options, address.host)
  if (ports.some(port => overlaps(addressText({ ...own, port }), listen))) {
    throw failure(
      `the agent needs the port${ports.length > 1 ? 's' : ''} ${ports.join(' and ')}, so nginx cannot listen on ${listen}. Change the port of --address (agent) or of --listen (nginx)`,
    )
  }

  // Other hosts cannot reach an nginx that listens only on loopback, so no URL is derived for it.
  const bound = parseHostPort(listen)
  if (bound === null || (isLoopback(bound.host) && !isLoopback(address.host)))
    return options.gateway
  // A wildcard here is an address such as `0.0.0.0`.
  const gatewayHost = isWildcard(bound.host) ? address.host : bound.host
  return options.gateway ?? `http://${addressText({ host: gatewayHost, port: bound.port })}`
}

/** Writes `agent.json` and the key files of a new node, and starts its services. */
export async function setUpNewNode(
  host: Host,
  newNode: NewNode,
  options: NodeOptions,
): Promise<NodeOutcome> {
  const { cluster, node, address, caKey, keyFile, restored } = newNode
  const ownEntry = {
    id: node,
    address: addressText(address),
    raft_bind: addressText(raftAddress(address)),
    gateway: gatewayOf(newNode, options),
  }
  const settings = {
    cluster_name: cluster,
    node_id: node,
    nodes: [ownEntry],
    peer_tls: PEER_TLS_FILES,
    ...AUTO_RELOAD,
    ...newNode.settings,
  }

  const files = [
    { name: PEER_TLS_FILES.ca, content: newNode.authorities.join('') },
    { name: PEER_TLS_FILES.cert, content: newNode.certificate },
    { name: PEER_TLS_FILES.key, content: keyText(newNode.key) },
    ...(caKey === undefined ? [] : [{ name: PEER_TLS_FILES.ca_key, content: keyText(caKey) }]),
    ...(keyFile === null ? [] : [{ name: 'tls/certificates.key', content: keyFile }]),
    ...(restored === undefined ? [] : [restored.origin]),
  ]

  const config = `${JSON.stringify(settings, null, 2)}\n`
  const outcome = await setUpHost(host, {
    config,
    files,
    data: restored?.data,
    // Once the agent has been started, a failure undoes nothing: the cluster may need this node for
    // a majority.
    keepsStarted: true,
    settings: options,
    waitMs: options.wait,
  })
  return { cluster, node, ...outcome }
}

/**
 * In a cluster without tokens the store's port is on loopback, unless `--listen` names an address. Other hosts cannot reach it then.
 * @throws CommandError if they would have to
 */
function gatewayOf(
  { gateway, address, settings: { machine } }: NewNode,
  options: NodeOptions,
): string | undefined {
  const { listen = '0', writeMode } = options
  if (storesTokens(machine) || !/^\d+$/.test(listen) || isLoopback(address.host)) return gateway
  if (writeMode === 'redirect' && options.gateway === undefined)
    throw failure(
      "this cluster has no tokens, so the store's port is on loopback by default, where no redirected client can reach it. Name an address on a network that you trust, as in --listen 10.0.0.1:8100",
    )
  return options.gateway
}

/** Completes a set-up that was interrupted, and starts an agent that was stopped. */
export async function setUpAgain(
  host: Host,
  config: Config,
  options: NodeOptions,
): Promise<NodeOutcome> {
  const { clusterName: cluster, nodeId: node } = config
  // `--config-sync` is refused unless this host already runs config sync.
  checkIsInUse(options, config.structure.enabled && host.installed?.structure)
  host.say(
    `this host is already the ${isEdge(config) ? 'edge' : 'node'} ${node} of the cluster ${cluster}`,
  )
  return { cluster, node, ...(await setUpHost(host, { settings: options, waitMs: options.wait })) }
}

/**
 * Waits until a new voter has its vote and the CA's key, which it needs to issue certificates. It
 * does not wait for a replica, or for a node that is not ready.
 */
export async function waitUntilVoter(
  host: Host,
  outcome: NodeOutcome,
  waitMs: number,
): Promise<NodeOutcome> {
  if (outcome.ready !== true) return outcome
  const config = requireConfig(host.places.config)
  if (config.join?.voter === false) return outcome
  host.say('wait until this node votes, and has the key of the CA')
  let reason = ''
  const membersOnceVoter = async () => {
    const members = (await fetchStatusAsNode(config))?.members ?? []
    const isVoter = members.some(({ id, role }) => id === config.nodeId && role === 'voter')
    reason = isVoter ? 'it has not received the key of the CA' : 'it does not vote yet'
    return isVoter && (config.caKey === undefined || existsSync(config.caKey)) && members
  }
  const members = await pollUntil(membersOnceVoter, { timeoutMs: waitMs, pollMs: POLL_MS })
  if (members === null) return { ...outcome, ready: false, reason }
  return { ...outcome, notes: [...outcome.notes, ...twoVoterWarnings(members)] }
}

/** Waits a moment for the first reload by config sync. Until then, the gateway would hold a change of sites back. */
export async function waitForConfigSync(host: Host, { ready }: NodeOutcome): Promise<void> {
  if (ready !== true || !host.systemd.runs) return
  const config = requireConfig(host.places.config)
  await untilNoneStarts(async () => [await fetchStatusAsNode(config)])
}

/** Warns if there are exactly two voters, because such a cluster loses its majority when either one fails. */
function twoVoterWarnings(
  members: readonly { readonly id: string; readonly role: string }[],
): string[] {
  const voters = members.filter(({ role }) => role === 'voter')
  if (voters.length !== 2) return []
  // `toleranceOf` returns a text that says how many voters may fail. Its arguments here describe two ready voters that
  // have a leader.
  const ready = voters.map(({ id }) => ({ id, status: { ready: true } }))
  const { text, remedy } = toleranceOf(ready, true)
  return [`WARNING: with two voters the cluster ${text}. ${remedy}`]
}

/**
 * Waits until the node has the labels of `--label`, and adds a note if it does not. The first node of a cluster writes
 * its own labels after it has started, so they appear a moment late. A repeated `init` or `join` does not change
 * labels, so if it was given new ones, the wait times out and the note tells how to set them.
 */
export async function waitForLabels(
  host: Host,
  outcome: NodeOutcome,
  { label }: NodeOptions,
): Promise<NodeOutcome> {
  if (label === undefined || outcome.ready !== true) return outcome
  const config = requireConfig(host.places.config)
  // `selects` is true if the node's labels include all of the wanted labels.
  const hasThem = async () => selects(label, (await fetchStatusAsNode(config))?.rules?.labels ?? {})
  if (await pollUntil(hasThem, { timeoutMs: LABELS_WAIT_MS, pollMs: POLL_MS })) return outcome
  const note = `this node lacks some of its labels. To set them: raft-nginx gateway label ${outcome.node} ${labelText(label)}`
  return { ...outcome, notes: [...outcome.notes, note] }
}

/**
 * Prints the result of the set-up.
 * @param more text after the summary
 * @throws CommandError with exit status 3 if the agent is not ready
 */
export function reportNode(context: Context, host: Host, outcome: NodeOutcome, more = ''): void {
  printOutcome(context, outcome, more)
  if (outcome.ready !== false) return
  const { listen } = requireConfig(host.places.config).transport
  const advice = `Check that the other hosts reach ${listen}, and see: journalctl -u raft-nginx`
  throw unsettled(`${outcome.node} is not ready yet; its agent keeps trying. ${advice}`)
}

// Turns the errors of commands such as `init` and `join` into messages without a stack trace, with
// the right exit status.

/**
 * Wraps a command's action, so that it throws only `CommandError`. A set-up that has failed after
 * the agent was started gets exit status 3, because the node may still become ready. Any other
 * error gets exit status 1.
 */
export function withCommandErrors<Args extends unknown[]>(
  action: (context: Context, ...args: Args) => Promise<void> | void,
): (context: Context, ...args: Args) => Promise<void> {
  return async (context, ...args) => {
    try {
      await action(context, ...args)
    } catch (error) {
      if (error instanceof CommandError) throw error
      if (error instanceof FailedAfterStart) throw unsettled(error.message)
      throw failure(messageOf(error) + (codeOf(error) === 'EACCES' ? '; run this with sudo' : ''))
    }
  }
}
