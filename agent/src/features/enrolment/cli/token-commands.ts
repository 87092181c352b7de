/** `join-token`, `join-token list` and `join-token revoke`. */
import { existsSync } from 'node:fs'
import { InvalidArgumentError, Option } from 'commander'
import { did, reportChange } from '../../../cli/changes.ts'
import type { Command } from '../../../cli/command.ts'
import { failure, usageError } from '../../../cli/command-error.ts'
import { type Context, formatTable, printResult } from '../../../cli/context.ts'
import { requireConfig } from '../../../cli/local-agent.ts'
import type { Config } from '../../../config/config.ts'
import { placesIn } from '../../../host/places.ts'
import { parseDuration } from '../../../lib/duration.ts'
import { factsOf, namesCa, parseJoinToken, TOKEN_TTL_MS_MAX } from '../join-token.ts'
import { type TokenFacts, type TokenList, USES_MAX } from '../messages.ts'
import { recordWaitingTokens } from '../waiting-tokens.ts'
import {
  ANY_HOSTS,
  hostsText,
  idOf,
  invitationText,
  invite,
  requireCa,
  TOKEN_TTL_MS,
  timeText,
} from './invitation.ts'
import { LeaderLink } from './leader-link.ts'
import { reporting } from './reporting.ts'

interface TokenOptions {
  readonly config: string
  readonly ttl: number
  readonly voter?: boolean
  readonly replica?: boolean
  readonly uses?: number
}

const ID = /^[0-9a-f]{12}$/
const NOT_LISTED_YET =
  'the cluster cannot record this token yet, because it has no leader or a member runs an older release. The agent of this host will do so; until then the token cannot be listed or revoked'

export function addTokenCommands(program: Command): void {
  const ttl = new Option('--ttl <duration>', 'how long the token is valid, at most 24h')
  const group = program
    .command('join-token')
    .description('print a "join" command with a new token; as root, on any voter')
    .addOption(new Option('--voter', 'the token admits voters only').conflicts('replica'))
    .option('--replica', 'the token admits read replicas only')
    .option(
      '--uses <count>',
      'with --voter or --replica: how many hosts it admits (default: 1)',
      parseUses,
    )
    .addOption(ttl.argParser(parseTtl).default(TOKEN_TTL_MS, '1h'))
    .option('--config <file>', 'configuration of the agent', placesIn('').config)
    .writes(reporting(create))
    .examples(
      'sudo raft-nginx join-token --voter',
      'sudo raft-nginx join-token --replica --uses 5 --ttl 10m',
    )
  const config = (): Config => {
    const misplaced = ['voter', 'replica', 'uses', 'ttl'].find(
      name => group.getOptionValueSource(name) === 'cli',
    )
    if (misplaced !== undefined) throw usageError(`--${misplaced} is for making a token`)
    return configOf(group.opts<TokenOptions>())
  }
  group
    .command('list')
    .description('list the join tokens that have not expired, and who has joined with them')
    .reads(reporting(context => list(context, config())))
  group
    .command('revoke')
    .description('end a join token at once, at every voter; hosts that have joined stay')
    .argument('<id-or-token>', 'the id in "join-token list", or the token itself')
    .writes(reporting((context, which: string) => revoke(context, config(), which.trim())))
    .examples('sudo raft-nginx join-token revoke 3f9a01c47b2e')
}

function configOf({ config }: TokenOptions): Config {
  if (existsSync(config)) return requireConfig(config)
  throw failure(`there is no ${config}: run this on a voter of the cluster`)
}

async function create(context: Context, options: TokenOptions): Promise<void> {
  const { ttl: ttlMs, voter, replica, uses } = options
  if (uses !== undefined && !voter && !replica)
    throw usageError('--uses needs --voter or --replica')
  const config = configOf(options)
  const patienceMs = context.client.timeoutMs
  const wish =
    voter || replica
      ? ({ ttlMs, role: voter ? 'voter' : 'replica', uses: uses ?? 1, patienceMs } as const)
      : { ttlMs, ...ANY_HOSTS, patienceMs: null }
  if (context.preview) {
    requireCa(config)
    if (wish.role !== 'any') await new LeaderLink(config, patienceMs).list()
    const admits = wish.role === 'any' ? 'without a role' : `for ${hostsText(wish)}`
    reportChange(context, { summary: [`would create a join token ${admits}`] })
    return
  }
  const invitation = await invite(config, { ...wish, notes: context.client.writeHeaders })
  if (!invitation.listed) context.stderr.write(`note: ${NOT_LISTED_YET}\n`)
  printResult(context, invitation, invitationText(invitation))
}

async function list(context: Context, config: Config): Promise<void> {
  const { tokens, unlistedUntil } = await fetchTokens(context, config)
  const shown = tokens.map(({ hash, expires, ...rest }) => ({
    id: idOf({ hash }),
    ...rest,
    expires: timeText(expires),
  }))
  const rows = shown.map(({ id, role, usesLeft, revoked, expires, madeBy, joined }) => {
    const left = revoked ? 'revoked' : String(usesLeft ?? 'any')
    return [id, role, left, expires, madeBy || '-', joined.join(' ') || '-']
  })
  const head = ['ID', 'ROLE', 'USES LEFT', 'EXPIRES', 'MADE ON', 'JOINED']
  const until = unlistedUntil === null ? null : timeText(unlistedUntil)
  const lines = [rows.length === 0 ? 'no join tokens' : formatTable([head, ...rows])]
  if (until !== null) {
    lines.push(
      `Tokens of release 1.1.0 are listed once they are used, and may be valid until ${until}.`,
    )
  }
  printResult(context, { tokens: shown, unlistedUntil: until }, lines.join('\n'))
}

async function revoke(context: Context, config: Config, which: string): Promise<void> {
  const given = ID.test(which) ? null : factsOfToken(config, which)
  const { tokens } = await fetchTokens(context, config)
  const known = tokens.find(({ hash }) => hash.startsWith(given?.hash ?? which))
  const found = known ?? given
  if (found === null) {
    throw failure(`no join token has the id ${which}; it may have expired. See "join-token list"`)
  }
  const { hash, role, expires } = found
  const id = idOf(found)
  if (!context.preview) {
    const entry = { hash, role, expires, uses: null, revoked: true }
    await new LeaderLink(config, context.client.timeoutMs).enter(entry, context.client.writeHeaders)
  }
  const joined = known?.joined ?? []
  const stay = `hosts that have joined with it stay, until "members remove": ${joined.join(' ')}`
  const summary = [
    `${did(context, 'revoke')} the join token ${id}`,
    ...(joined.length > 0 ? [stay] : []),
  ]
  reportChange(context, { summary, json: { id, joined } })
}

/** Its errors do not repeat the text, which may be most of a secret. */
function factsOfToken(config: Config, text: string): TokenFacts {
  const token = parseJoinToken(text)
  if (token === null) {
    throw usageError('this is neither an id from "join-token list" nor a whole join token')
  }
  if (namesCa(token, requireCa(config).certificate)) return factsOf(token)
  throw failure('this join token is for another cluster, or for a CA that was replaced')
}

/** With the tokens that waited on this host. */
async function fetchTokens(context: Context, config: Config): Promise<TokenList> {
  const leader = new LeaderLink(config, context.client.timeoutMs)
  const { file } = requireCa(config)
  if (!context.preview) {
    // The agent logs the refusals. Without a leader, `list` says so.
    await recordWaitingTokens(file, Date.now(), entry => leader.enter(entry)).catch(() => {})
  }
  return leader.list()
}

function parseUses(text: string): number {
  if (/^[1-9][0-9]*$/.test(text) && Number(text) <= USES_MAX) return Number(text)
  throw new InvalidArgumentError(`It must be a whole number from 1 to ${USES_MAX}.`)
}

function parseTtl(text: string): number {
  const ms = parseDuration(text) ?? 0
  if (ms >= 1000 && ms <= TOKEN_TTL_MS_MAX) return ms
  throw new InvalidArgumentError('It must be a duration from 1s to 24h, such as 10m.')
}
