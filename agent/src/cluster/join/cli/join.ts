/**
 * Implements `raft-nginx join`, which makes this host a voter or a replica of an existing cluster. If the token is for
 * an edge, `join-edge.ts` does the work instead.
 *
 * The command sends its request (the "application") to a voter in two steps: `check` finds mistakes
 * without changing anything, and `join` adds the member and returns its certificate. Then it sets
 * the host up. If that fails, the step `withdraw` removes the member again.
 *
 * The voter's response to `check` is the `offer`, and its response to `join` is the `welcome`.
 */
import { unsettled, usageError } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { memberReportsRemoval } from '../../../cli/member-statuses.ts'
import { hostOf } from '../../../host/commands.ts'
import { checkIsInUse } from '../../../host/config-sync.ts'
import type { Host } from '../../../host/host.ts'
import { withoutMachineConsent } from '../../../host/machine-consent.ts'
import { FailedAfterStart } from '../../../host/set-up.ts'
import { gatewayOptionIn } from '../../../host/settings.ts'
import { createKeyPair, keyText } from '../../../lib/os/key-pairs.ts'
import { addressText, type HostPort, parseHostPort } from '../../../lib/os/sockets.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { unwrapKeyFile } from '../../../platform/key-file.ts'
import type { Config } from '../../../platform/settings/config.ts'
import { isEdge } from '../../../platform/settings/tree.ts'
import { readCertificates } from '../ca.ts'
import { isTokenForCa, type JoinToken, parseJoinToken, readTokenFacts } from '../join-token.ts'
import type { Welcome } from '../messages.ts'
import { connectAndGetLocalIp, defaultNodeNames, joiningAddress, raftAddress } from './addresses.ts'
import { sendApplication, type VoterContact } from './apply.ts'
import { type EdgeOptions, joinAsEdge } from './join-edge.ts'
import {
  alreadyANodeError,
  checkNewHost,
  type NodeOutcome,
  readInstalledNodeConfig,
  reportNode,
  setUpAgain,
  setUpNewNode,
  waitForConfigSync,
  waitForLabels,
  waitUntilVoter,
} from './new-node.ts'

interface JoinOptions extends EdgeOptions {
  readonly replica?: boolean
  readonly edge?: boolean
}

/** Runs the command. `member` is the address of any voter of the cluster. */
export async function join(
  context: Context,
  member: HostPort,
  givenOptions: JoinOptions,
): Promise<void> {
  const token = requireJoinToken(context)
  if (givenOptions.withoutNginx) checkWithoutNginx(token, givenOptions)

  const { role } = readTokenFacts(token)
  if (role === 'edge') {
    if (givenOptions.replica)
      throw usageError(
        'this token is for edges: leave out --replica, or use a token from "join-token --replica"',
      )
    return joinAsEdge(context, member, token, givenOptions)
  }

  if (givenOptions.feed !== undefined)
    throw usageError('--feed is for edges, and this token is not from "join-token --edge"')
  if (givenOptions.edge)
    throw usageError('--edge needs a token from "join-token --edge". For a replica, use --replica')
  const options = { ...givenOptions, replica: givenOptions.replica || role === 'replica' }

  const host = hostOf(context, options)
  // `installed` is the configuration of this host if it is a node already, and otherwise null.
  const installed = readInstalledNodeConfig(host, options)
  let outcome: NodeOutcome
  if (installed === null) {
    // Without `--address`, the node uses the local address of its connection to the voter.
    const address = joiningAddress(options.address, await connectAndGetLocalIp(member))
    const contact = { member: addressText(member), token, timeoutMs: context.client.timeoutMs }
    outcome = await joinAnew(host, contact, address, options)
  } else {
    checkSameCluster(installed, token, options.replica)
    await checkStillMember(installed, member)
    outcome = await setUpAgain(host, installed, options)
  }

  outcome = await waitUntilVoter(host, outcome, options.wait)
  if (options.configSync) await waitForConfigSync(host, outcome)
  reportNode(context, host, await waitForLabels(host, outcome, options))
}

export function requireJoinToken({ joinToken, client }: Context): JoinToken {
  const token = parseJoinToken(joinToken ?? '')
  if (token !== null) return token
  const problem =
    (joinToken ?? client.token) === null
      ? '--token is missing'
      : joinToken?.startsWith('rn1.')
        ? 'a join token without a role is no longer accepted'
        : 'this is not a complete join token'
  throw usageError(
    `${problem}: copy the line that "raft-nginx init" or "raft-nginx join-token" prints`,
  )
}

/** Refuses a token or options that contradict `--without-nginx`. */
function checkWithoutNginx(token: JoinToken, options: JoinOptions): void {
  if (options.replica || ['replica', 'edge'].includes(readTokenFacts(token).role))
    throw usageError("--without-nginx is for a voter, and needs a voter's token")
  const gatewayOption = (['gateway', 'label'] as const).find(name => options[name] !== undefined)
  const option = gatewayOptionIn(options) ?? (gatewayOption && `--${gatewayOption}`)
  if (option)
    throw usageError(`${option} is for a gateway: leave out either that option or --without-nginx`)
}

/**
 * Checks that the token is for this node's cluster and role. An expired token is accepted, because
 * the host has joined already and the token only identifies the cluster.
 */
function checkSameCluster(config: Config, token: JoinToken, replica: boolean): void {
  if (isEdge(config))
    throw alreadyANodeError(config, 'lists this host as an edge, but this token is for members')
  const authorities =
    config.peers?.kind === 'certificates' ? readCertificates(config).authorities : []
  // A token contains a hash of its cluster's CA.
  if (!authorities.some(ca => isTokenForCa(token, ca)))
    throw alreadyANodeError(config, 'did not make this token')
  const isVoter = config.join?.voter ?? true
  if (isVoter === replica)
    throw alreadyANodeError(config, `this host joined as a ${isVoter ? 'voter' : 'replica'}`)
}

/**
 * Refuses if the cluster has removed this host. If the member does not respond, the check passes,
 * because repeating the command must work while that member is down.
 */
async function checkStillMember(config: Config, member: HostPort): Promise<void> {
  if (await memberReportsRemoval(config, addressText(raftAddress(member)))) {
    const again = 'To let it join again, run this command with "rejoin" in place of "join"'
    throw alreadyANodeError(config, `has removed this host. ${again}`)
  }
}

/** Joins as a new member, and sets the host up. */
async function joinAnew(
  host: Host,
  contact: VoterContact,
  address: HostPort,
  options: JoinOptions,
): Promise<NodeOutcome> {
  const gateway = await checkNewHost(host, address, options)
  const { publicKey, privateKey: key } = createKeyPair()
  const voter = options.replica !== true
  const names = options.node === undefined ? [...defaultNodeNames(address)] : [options.node]
  const application = {
    names,
    raftBind: addressText(raftAddress(address)),
    voter,
    labels: options.label,
    publicKey: keyText(publicKey),
  }

  const offer = await sendApplication(contact, { ...application, step: 'check' })
  // `--config-sync` is refused unless the cluster already uses config sync.
  checkIsInUse(options, offer.hasCompanion)
  await checkRaftPort(offer)

  const welcome = host.dryRun
    ? offer
    : await sendApplication(contact, { ...application, step: 'join' })
  const { cluster, node, members } = welcome
  const step = `join the cluster ${cluster} as ${node} (${addressText(address)}), and get a certificate from ${contact.member}`
  host.say(host.dryRun ? `would ${step}` : step)

  const settings = {
    join: members.map(member => member.address),
    ...(voter ? {} : { voter }),
    ...(options.withoutNginx && { without_nginx: true }),
    ...withoutMachineConsent(welcome.settings),
  }
  try {
    // The sites' TLS private keys are stored encrypted, and the key file holds the encryption keys. The voter has
    // encrypted that file with this host's public key.
    const keyFile = welcome.keyFile ? unwrapKeyFile(welcome.keyFile, key) : null
    const newNode = { ...welcome, address, gateway, settings, key, keyFile }
    const outcome = await setUpNewNode(host, newNode, options)
    return { ...outcome, steps: [step, ...outcome.steps] }
  } catch (error) {
    // A member whose agent has started is not withdrawn, because it may be needed for a majority.
    if (host.dryRun || error instanceof FailedAfterStart) throw error
    await sendApplication(contact, { ...application, step: 'withdraw' }).catch(() => {
      const advice = `${node} is still listed as a member. Run on another member: raft-nginx members remove ${node}`
      throw unsettled(`${messageOf(error)}\n${advice}`)
    })
    throw error
  }
}

/**
 * Checks that this host reaches a Raft port, since a firewall may let only the HTTP port through.
 * Reaching one member is enough, because other members may be down.
 */
async function checkRaftPort({ members }: Welcome): Promise<void> {
  const ports = members.flatMap(({ raftBind }) => parseHostPort(raftBind) ?? [])
  await Promise.any(ports.map(connectAndGetLocalIp)).catch(({ errors }: AggregateError) => {
    throw errors[0]
  })
}
