/**
 * Creates an "invitation" on a voter: a new join token, together with the `raft-nginx join` command
 * that uses it. `init` and `join-token` print it. The token is made here, and the leader only
 * records its hash, role and number of uses.
 */

import { CommandError, failure } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { revokeUnlessShown } from '../../../cli/shown-once.ts'
import { timeText } from '../../../lib/os/clock.ts'
import { countOf } from '../../../lib/pure/format.ts'
import type { Config } from '../../../platform/settings/config.ts'
import { FEED_PORT, isEdge } from '../../../platform/settings/tree.ts'
import { type Labels, labelText } from '../../../types/rules/groups.ts'
import { type Ca, readCa } from '../ca.ts'
import {
  createJoinToken,
  type JoinToken,
  parseJoinToken,
  readTokenFacts,
  type TokenRole,
} from '../join-token.ts'
import { shortTokenId, type TokenFacts } from '../messages.ts'
import { addWaitingToken } from '../waiting-tokens.ts'
import { DEFAULT_PORT } from './addresses.ts'
import { type HistoryHeaders, recordToken } from './leader-link.ts'
import { ownAddress } from './new-node.ts'

export const TOKEN_TTL_MS = 3_600_000

/** The hosts that a token admits. */
interface Admitted {
  readonly role: TokenRole
  /** The number of hosts that may join. */
  readonly uses: number
  /** The labels of the edges that join with the token. */
  readonly labels?: Labels | undefined
}

export interface InvitationOptions extends Admitted {
  /** The request headers that describe this change for the history. */
  readonly notes?: HistoryHeaders
  readonly ttlMs: number
  /**
   * How long to wait for a leader. Null means not to wait: if there is no leader, the token is
   * saved in a file on this host, and the agent sends it to the leader later.
   */
  readonly retryForMs: number | null
}

export interface Invitation extends Admitted {
  readonly token: string
  /** The expiry time in RFC 3339. */
  readonly expires: string
  /** The command to run on the other hosts. */
  readonly join: string
  /** The token's id, as `join-token list` shows it. */
  readonly id: string
  /** Whether the cluster has recorded the token yet. */
  readonly listed: boolean
}

/**
 * Returns the cluster's CA with its key, and the path of that key.
 * @throws CommandError if this node does not have the CA's key
 */
export function requireCa(config: Config): Ca & { readonly file: string } {
  if (isEdge(config)) throw failure('this host is an edge: run this on a voter')
  const authority = readCa(config)
  const file = config.caKey
  if (file === undefined) {
    throw failure(`join tokens need the setting peer_tls.ca_key in ${config.file}`)
  }
  if (authority === null) throw failure(`cannot read ${file}: run this as root, on a voter`)
  return { ...authority, file }
}

/**
 * Makes a join token, and has the cluster record it.
 * @throws CommandError
 */
export async function createInvitation(
  config: Config,
  requested: InvitationOptions,
): Promise<Invitation> {
  const { ttlMs, role, uses, labels, retryForMs } = requested
  const authority = requireCa(config)
  const token = createJoinToken(authority, new Date(Date.now() + ttlMs), role)
  // The entry does not hold the secret.
  const entry = { ...factsOf(token), uses, revoked: false, labels }

  let isRecorded = true
  try {
    await recordToken(config, retryForMs ?? 0, entry, requested.notes)
  } catch (error) {
    // If no leader has answered, the token can be saved in a file. The agent sends it to the leader
    // later.
    const mayWait = retryForMs === null && error instanceof CommandError && error.status === null
    if (!mayWait) throw error
    addWaitingToken(authority.file, entry)
    isRecorded = false
  }

  const join = `sudo raft-nginx join ${joinAddressOf(config, role)} --token ${token}`
  const shown = { token, expires: timeText(entry.expires), join, id: shortTokenId(entry) }
  return { ...shown, role, uses, ...(labels && { labels }), listed: isRecorded }
}

/** Call it after printing an invitation. @throws CommandError if the output is lost, after revoking the token */
export function confirmInvitation(
  context: Context,
  config: Config,
  { token, id }: Invitation,
): Promise<void> {
  const entry = { ...factsOf(token), uses: null, revoked: true }
  const { timeoutMs, writeHeaders } = context.client
  return revokeUnlessShown(context, {
    name: 'the join token',
    revoke: () => recordToken(config, timeoutMs, entry, writeHeaders),
    again: '"sudo raft-nginx join-token" makes another',
    byHand: `Run "sudo raft-nginx join-token revoke ${id}"`,
  })
}

/**
 * Returns the address for the `join` command. An edge joins at the voter's feed port, from which
 * edges get the log.
 */
function joinAddressOf(config: Config, role: TokenRole): string {
  const feed = role === 'edge' ? config.tree.feed?.address : undefined
  const [address, defaultPort] = feed ? [feed, FEED_PORT] : [ownAddress(config), DEFAULT_PORT]
  // The default port is left out, and with it the brackets of an IPv6 address.
  const short = address.replace(new RegExp(`^\\[?(.*?)\\]?:${defaultPort}$`), '$1')
  // The address is quoted, because the shell treats brackets as a pattern.
  return short.startsWith('[') ? `'${short}'` : short
}

/** Returns a text such as `2 voters`. */
export function admittedHostsText({ role, uses, labels }: Admitted): string {
  return `${countOf(uses, role)}${labels ? ` with ${labelText(labels)}` : ''}`
}

/** @param config of this voter. Its consent to state machines is in the text for people, but not in `join`, which scripts run unread. */
export function invitationText(
  invitation: Invitation,
  { allowMachines }: Pick<Config, 'allowMachines'>,
): string {
  const { expires, join, id } = invitation
  const port =
    invitation.role === 'edge'
      ? `\nEdges connect to the voters' feed port, ${FEED_PORT} by default: open it to them.`
      : ''
  const command = allowMachines ? `${join} --allow-machines` : join
  const consent = allowMachines
    ? '\nThis cluster runs state machines, so each host needs --allow-machines: whoever may deploy can then run code on it.'
    : ''
  return `Run this on each host that is to join. Keep the token secret; it expires at ${expires}.
It admits ${admittedHostsText(invitation)}. To withdraw it: sudo raft-nginx join-token revoke ${id}${port}${consent}\n\n  ${command}`
}

function factsOf(newToken: string): TokenFacts {
  return readTokenFacts(parseJoinToken(newToken) as JoinToken)
}
