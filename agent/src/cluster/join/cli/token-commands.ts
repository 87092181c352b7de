/**
 * Defines `raft-nginx join-token`, `join-token list` and `join-token revoke`. A join token is the
 * secret with which `raft-nginx join` adds a host to the cluster, as a voter, a replica or an edge.
 * These commands run as root on a voter, and ask the leader, which keeps the list of tokens.
 *
 * An "invitation" is a new token with its `join` command. The "facts" of a token are its hash, role
 * and expiry.
 */

import { existsSync } from 'node:fs'
import { InvalidArgumentError, Option } from 'commander'
import { did, reportChange } from '../../../cli/changes.ts'
import type { Command } from '../../../cli/command.ts'
import { failure, usageError } from '../../../cli/command-error.ts'
import { type Context, formatTable, printResult } from '../../../cli/context.ts'
import { requireConfig } from '../../../cli/local-agent.ts'
import { timeText } from '../../../lib/os/clock.ts'
import { parseDuration } from '../../../lib/pure/duration.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { namesText } from '../../../lib/pure/format.ts'
import type { Config } from '../../../platform/settings/config.ts'
import { installationPaths } from '../../../platform/settings/installation-paths.ts'
import { parseLabels } from '../../../platform/settings/labels.ts'
import { type Labels, labelText } from '../../../types/rules/groups.ts'
import { isTokenForCa, parseJoinToken, readTokenFacts, TOKEN_TTL_MS_MAX } from '../join-token.ts'
import {
  EDGE_USES_MAX,
  MEMBER_USES_MAX,
  shortTokenId,
  type TokenEntry,
  type TokenFacts,
  type TokenList,
} from '../messages.ts'
import { recordWaitingTokens } from '../waiting-tokens.ts'
import {
  admittedHostsText,
  confirmInvitation,
  createInvitation,
  type InvitationOptions,
  invitationText,
  requireCa,
  TOKEN_TTL_MS,
} from './invitation.ts'
import { fetchTokenList, recordToken } from './leader-link.ts'
import { withCommandErrors } from './new-node.ts'

interface TokenOptions {
  readonly config: string
  readonly ttl: number
  readonly voter?: boolean
  readonly replica?: boolean
  readonly edge?: boolean
  readonly label?: Labels
  readonly uses?: number
}

const TOKEN_ID = /^[0-9a-f]{12}$/
const NOT_RECORDED_NOTE =
  'the cluster cannot record this token yet, because it has no leader. The agent of this host will record it later; until then the token cannot be listed or revoked'

export function addTokenCommands(program: Command): void {
  const ttl = new Option('--ttl <duration>', 'how long the token is valid, at most 24h')
  const voter = new Option('--voter', 'the token admits voters only (default)')
  const tokenCommand = program
    .command('join-token')
    .description('print a "join" command with a new token; as root, on any voter')
    .addOption(voter.conflicts(['replica', 'edge']))
    .addOption(new Option('--replica', 'the token admits replicas only').conflicts('edge'))
    .option('--edge', 'the token admits edges only: gateways outside Raft, which need no open port')
    .option(
      '--label <name=value>',
      'with --edge: a label of its edges; may be repeated',
      parseLabel,
    )
    .option(
      '--uses <count>',
      'with --voter, --replica or --edge: how many hosts it admits (default: 1)',
      parseUses,
    )
    .addOption(ttl.argParser(parseTtl).default(TOKEN_TTL_MS, '1h'))
    .option('--config <file>', 'configuration of the agent', installationPaths('').config)
    .writes(withCommandErrors(create))
    .examples(
      'sudo raft-nginx join-token --voter',
      'sudo raft-nginx join-token --replica --uses 5 --ttl 10m',
      'sudo raft-nginx join-token --edge --label region=eu --uses 50',
    )

  // The subcommands share `--config` with their parent, but none of its other options.
  const subcommandConfig = (): Config => {
    const misplaced = ['voter', 'replica', 'edge', 'label', 'uses', 'ttl'].find(
      name => tokenCommand.getOptionValueSource(name) === 'cli',
    )
    if (misplaced !== undefined)
      throw usageError(`--${misplaced} applies only when a token is created`)
    return readAgentConfig(tokenCommand.opts<TokenOptions>())
  }

  tokenCommand
    .command('list')
    .description('list the join tokens that have not expired, and who has joined with them')
    .reads(withCommandErrors(context => list(context, subcommandConfig())))
  tokenCommand
    .command('revoke')
    .description('end a join token at once, at every voter; hosts that have joined stay')
    .argument('<id-or-token>', 'the id in "join-token list", or the token itself')
    .writes(
      withCommandErrors((context, idOrToken: string) =>
        revoke(context, subcommandConfig(), idOrToken.trim()),
      ),
    )
    .examples('sudo raft-nginx join-token revoke 3f9a01c47b2e')
}

function readAgentConfig({ config }: TokenOptions): Config {
  if (existsSync(config)) return requireConfig(config)
  throw failure(`there is no ${config}: run this on a voter of the cluster`)
}

/** Checks the options of `join-token`, and turns them into those of the new token. */
function invitationOptionsOf(options: TokenOptions, retryForMs: number): InvitationOptions {
  const { ttl: ttlMs, uses, label: labels } = options
  const role = (['voter', 'replica', 'edge'] as const).find(name => options[name])
  if (labels !== undefined && role !== 'edge')
    throw usageError('--label needs --edge. Members get their labels from "join --label"')
  if (uses !== undefined && role === undefined)
    throw usageError('--uses needs --voter, --replica or --edge')
  if ((uses ?? 1) > MEMBER_USES_MAX && role !== 'edge')
    throw usageError(
      `--uses must be a whole number from 1 to ${MEMBER_USES_MAX}, except with --edge`,
    )

  // With `retryForMs: null`, the command does not wait for a leader. If there is none, the token is
  // saved in a file, and the agent records it later.
  if (role === undefined) return { ttlMs, role: 'voter', uses: 1, retryForMs: null }
  return { ttlMs, role, uses: uses ?? 1, labels, retryForMs }
}

async function create(context: Context, options: TokenOptions): Promise<void> {
  const retryForMs = context.client.timeoutMs
  const invitationOptions = invitationOptionsOf(options, retryForMs)
  const config = readAgentConfig(options)
  if (context.preview) {
    requireCa(config)
    // A preview must not record a token, but should report the same errors as a real run. So it lists the tokens, which
    // also fails if there is no leader.
    if (invitationOptions.retryForMs !== null) await fetchTokenList(config, retryForMs)
    const admits = admittedHostsText(invitationOptions)
    reportChange(context, { summary: [`would create a join token for ${admits}`] })
    return
  }

  const notes = context.client.writeHeaders
  const invitation = await createInvitation(config, { ...invitationOptions, notes })
  if (!invitation.listed) context.stderr.write(`note: ${NOT_RECORDED_NOTE}\n`)
  printResult(context, invitation, invitationText(invitation, config))
  await confirmInvitation(context, config, invitation)
}

async function list(context: Context, config: Config): Promise<void> {
  const { tokens } = await fetchTokens(context, config)
  const shown = tokens.map(({ hash, expires, ...rest }) => ({
    id: shortTokenId({ hash }),
    ...rest,
    expires: timeText(expires),
  }))
  const rows = shown.map(({ id, role, usesLeft, revoked, expires, madeBy, joined, labels }) => {
    const usesText = revoked ? 'revoked' : String(usesLeft ?? 'any')
    const kind = [role, labelText(labels ?? {})].join(' ').trim()
    return [id, kind, usesText, expires, madeBy || '-', joinedText(role, joined) || '-']
  })

  const head = ['ID', 'ROLE', 'USES LEFT', 'EXPIRES', 'MADE ON', 'JOINED']
  const text = rows.length === 0 ? 'no join tokens' : formatTable([head, ...rows])
  printResult(context, { tokens: shown }, text)
}

async function revoke(context: Context, config: Config, idOrToken: string): Promise<void> {
  // If the argument is the token itself and not an id, the token need not be in the list. It may
  // still wait in a file on another voter.
  const given = TOKEN_ID.test(idOrToken) ? null : parseOwnClusterToken(config, idOrToken)
  const { tokens } = await fetchTokens(context, config)
  const known = tokens.find(({ hash }) => hash.startsWith(given?.hash ?? idOrToken))
  const found = known ?? given
  if (found === null) {
    throw failure(
      `no join token has the id ${idOrToken}; it may have expired. See "join-token list"`,
    )
  }

  const { hash, role, expires } = found
  const id = shortTokenId(found)
  if (!context.preview) {
    const { timeoutMs, writeHeaders } = context.client
    const entry = { hash, role, expires, uses: null, revoked: true }
    await recordToken(config, timeoutMs, entry, writeHeaders)
  }

  const joined = known?.joined ?? []
  const stayNote = `hosts that have joined with it stay, until "members remove": ${joinedText(role, joined)}`
  const summary = [
    `${did(context, 'revoke')} the join token ${id}`,
    ...(joined.length > 0 ? [stayNote] : []),
  ]
  reportChange(context, { summary, json: { id, joined } })
}

function joinedText(role: string, joined: readonly string[]): string {
  return role === 'edge' ? namesText(joined) : joined.join(' ')
}

/**
 * Parses a whole join token. The errors do not quote the text, because even a mistyped token
 * reveals most of its secret.
 */
function parseOwnClusterToken(config: Config, text: string): TokenFacts {
  const token = parseJoinToken(text)
  if (token === null) {
    throw usageError('this is neither an id from "join-token list" nor a complete join token')
  }
  // A token contains a hash of its cluster's CA.
  if (isTokenForCa(token, requireCa(config).certificate)) return readTokenFacts(token)
  throw failure('this join token is for another cluster, or for a CA that was replaced')
}

/**
 * Fetches the list of tokens, after sending the leader the tokens that this host has saved in files
 * while the cluster could not record them.
 */
async function fetchTokens(context: Context, config: Config): Promise<TokenList> {
  const { timeoutMs } = context.client
  const { file: caKeyFile } = requireCa(config)
  if (!context.preview) {
    // Errors are ignored here: the agent logs a token that the leader refuses, and `fetchTokenList`
    // throws if there is no leader.
    const record = (entry: TokenEntry) => recordToken(config, timeoutMs, entry)
    await recordWaitingTokens(caKeyFile, Date.now(), record).catch(() => {})
  }
  return fetchTokenList(config, timeoutMs)
}

function parseUses(text: string): number {
  if (/^[1-9][0-9]*$/.test(text) && Number(text) <= EDGE_USES_MAX) return Number(text)
  throw new InvalidArgumentError(
    `It must be a whole number from 1 to ${MEMBER_USES_MAX}, or to ${EDGE_USES_MAX} with --edge.`,
  )
}

function parseTtl(text: string): number {
  const ms = parseDuration(text) ?? 0
  if (ms >= 1000 && ms <= TOKEN_TTL_MS_MAX) return ms
  throw new InvalidArgumentError('It must be a duration from 1s to 24h, such as 10m.')
}

/** Parses one `--label`, and adds it to the labels of the earlier ones. */
export function parseLabel(text: string, earlier: Labels = {}): Labels {
  try {
    return parseLabels([...Object.entries(earlier).map(pair => pair.join('=')), ...text.split(',')])
  } catch (error) {
    throw new InvalidArgumentError(`${messageOf(error)}.`)
  }
}
