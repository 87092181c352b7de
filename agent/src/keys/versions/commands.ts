/**
 * Defines the commands that use the kept versions of keys: `kv log`, `kv rollback`, the option `--at` of `kv show` and
 * `kv list`, and `kv versions`, which chooses the prefixes that have versions. They call `/v1/versions`.
 */
import { isUtf8 } from 'node:buffer'
import { randomUUID } from 'node:crypto'
import { InvalidArgumentError, Option } from 'commander'
import { ALL_KEYS_OPTION, confirmEmptyPrefix } from '../../cli/ask.ts'
import { did, reportChange } from '../../cli/changes.ts'
import { jsonRequest, parseBody } from '../../cli/client.ts'
import type { Command } from '../../cli/command.ts'
import { failure } from '../../cli/command-error.ts'
import { type Context, formatTable, parseCount, printResult } from '../../cli/context.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { countOf, sizeText } from '../../lib/pure/format.ts'
import { withQuery } from '../../sdk/client/encoding.ts'
import { authorText } from '../../types/change-words.ts'
import { momentText, parseMoment } from '../../types/moment.ts'
import {
  type ChangePage,
  DEFAULT_BOUNDS,
  type KeptVersion,
  keepRequest,
  type PastKeys,
  type PrefixList,
  type RolledBack,
  VERSIONS_PATH,
  type VersionedPrefix,
  type VersionPage,
} from './api-types.ts'

/** A log index, or a time in ISO 8601. */
export type Moment = number | string

interface LogOptions {
  readonly limit?: number
  readonly before?: number
  readonly recurse?: boolean
}

/** Longer values are described by their size. */
const SHOWN_BYTES_MAX = 60
const MOMENT_HELP = 'a log index, or a time such as 14:05 or 2h'
/**
 * The note in `kv log` for each reason why a key got a new version. An ordinary write needs none.
 */
const CAUSE_TEXTS = {
  write: '',
  expiry: 'expired',
  'session-end': 'session ended',
  rollback: 'rollback',
}

export function addVersionCommands(kv: Command): void {
  kv.command('log')
    .description('list the versions of a key, with time and author; see "kv versions"')
    .argument('<key>', 'a key; or a prefix, if it ends with a slash')
    .option('--recurse', 'list the changes of all keys that begin with <key>')
    .option('-n, --limit <count>', 'how many (default: 20)', parseCount)
    .option('--before <index>', 'only those before this log index', parseCount)
    .examples('raft-nginx kv log app/flags', 'raft-nginx kv log app/')
    .reads((context, key: string, options: LogOptions) =>
      (options.recurse || key.endsWith('/') ? logPrefix : logKey)(context, key, options),
    )
  kv.command('rollback')
    .description(
      'restore all keys with a prefix to an earlier state, in one step; see "kv versions"',
    )
    .argument('<prefix>', 'what the keys begin with')
    .requiredOption('--to <when>', MOMENT_HELP, parseWhen)
    .option(...ALL_KEYS_OPTION)
    .examples(
      'raft-nginx kv rollback app/ --to 14:05 --preview',
      'raft-nginx kv rollback app/ --to 5120',
    )
    .writes(rollback)
  addPrefixCommands(kv)
}

export function atOption(): Option {
  return new Option('--at <when>', `as it was at ${MOMENT_HELP}; see "kv versions"`)
    .argParser(parseWhen)
    .conflicts('stale')
}

/**
 * Reads keys as they were at a moment.
 * @param what `key` reads one key with its value; `keys` reads the names of all keys with this
 * prefix
 */
export async function fetchKeysAtMoment(
  { client }: Context,
  key: string,
  at: Moment,
  what: 'key' | 'keys',
): Promise<PastKeys['keys']> {
  const path = withQuery(pathOf('kv', key), { at, keys: what === 'keys' })
  return (await client.get<PastKeys>(path)).keys
}

function parseWhen(text: string): Moment {
  if (/^\d{1,15}$/.test(text)) return Number(text)
  try {
    return new Date(parseMoment(text, Date.now())).toISOString()
  } catch (error) {
    throw new InvalidArgumentError(messageOf(error))
  }
}

function pathOf(route: string, key: string): string {
  return `${VERSIONS_PATH}/${route}/${encodeURIComponent(key)}`
}

async function logKey(context: Context, key: string, { limit, before }: LogOptions): Promise<void> {
  const page = await context.client.get<VersionPage>(
    withQuery(pathOf('log', key), { limit, before }),
  )
  const rows = page.versions.map(version => rowOf(version, valueText(version)))
  const none = `the key ${JSON.stringify(key)} has no versions; --recurse lists those of a prefix`
  printResult(context, page, rows.length === 0 ? none : tableOf(rows, 'value', page.next))
}

async function logPrefix(
  context: Context,
  prefix: string,
  { limit, before }: LogOptions,
): Promise<void> {
  const path = withQuery(pathOf('changes', prefix), { limit, before })
  const page = await context.client.get<ChangePage>(path)
  const rows = page.changes.map(change => {
    const [first] = change.keys
    const more = change.count > 1 ? ` and ${countOf(change.count - 1, 'more key')}` : ''
    const verb = first?.action ?? 'replace'
    return rowOf(change, `${did({ preview: false }, verb)} ${JSON.stringify(first?.key)}${more}`)
  })
  const none = `no changes of keys below ${JSON.stringify(prefix)} are kept`
  printResult(context, page, rows.length === 0 ? none : tableOf(rows, 'change', page.next))
}

type VersionRow = Pick<KeptVersion, 'index' | 'time' | 'cause' | 'author' | 'claimed' | 'message'>

function rowOf(
  { index, time, cause, author, claimed, message }: VersionRow,
  what: string,
): string[] {
  const who = author === undefined ? '-' : authorText(author)

  // `author` is who the agent has verified. A client that is not authenticated can only claim a
  // name, which is in `claimed`.
  const claim = claimed && author?.kind === 'unknown' ? ` (says: ${claimed})` : ''
  const note = [cause && CAUSE_TEXTS[cause], message].filter(Boolean).join(': ')
  return [
    `${index}`,
    time === null ? 'earlier' : momentText(Date.parse(time)),
    who + claim,
    what,
    note,
  ]
}

function tableOf(rows: readonly string[][], what: string, next: number | null): string {
  const table = formatTable([['index', 'time', 'author', what, 'why'], ...rows])
  return next === null ? table : `${table}\nolder ones: --before ${next}`
}

function valueText({ value, session }: KeptVersion): string {
  if (value === null) return 'removed'
  const bytes = Buffer.from(value, 'base64')
  const isShown = bytes.length <= SHOWN_BYTES_MAX && isUtf8(bytes)
  const text = isShown ? JSON.stringify(bytes.toString()) : countOf(bytes.length, 'byte')
  return session === '' ? text : `${text}, locked`
}

async function rollback(
  context: Context,
  prefix: string,
  { to }: { readonly to: Moment },
): Promise<void> {
  await confirmEmptyPrefix(context, prefix)
  const { client, preview } = context
  const path = `${VERSIONS_PATH}/rollback`
  const post = jsonRequest('POST', path, { prefix, to })
  const headers = { ...post.headers, 'Idempotency-Key': randomUUID() }
  const result = preview
    ? await client.get<RolledBack>(withQuery(path, { prefix, to }))
    : parseBody<RolledBack>(await client.expect({ ...post, headers, repeatable: true }))
  reportChange(context, { summary: rollbackSummary(context, prefix, result), json: result })
}

function rollbackSummary(context: Context, prefix: string, result: RolledBack): string[] {
  const { to, index, counts, keys } = result
  const lines = (['add', 'replace', 'remove', 'skip'] as const).flatMap(action => {
    // A rollback skips a key that a session locks now, or had locked at that moment.
    const verb = action === 'skip' ? 'left, because of a lock:' : did(context, action)
    const listed = keys.filter(entry => entry.action === action)
    const more = counts[action] - listed.length
    const keyLines = listed.map(({ key }) => `${verb} key ${JSON.stringify(key)}`)
    return more === 0 ? keyLines : [...keyLines, `${verb} ${countOf(more, 'more key')}`]
  })

  const name = `keys below ${JSON.stringify(prefix)}`
  if (counts.add + counts.replace + counts.remove === 0)
    return [
      ...lines,
      `unchanged: the ${counts.skip > 0 ? 'other ' : ''}${name} are as at index ${to}`,
    ]

  // A preview has no index.
  if (index === undefined) return lines
  return [...lines, `rolled the ${name} back to index ${to}; --to ${index - 1} takes that back`]
}

const MIB = 1024 * 1024

interface EnableOptions {
  readonly size?: number
  readonly days?: number
}

function addPrefixCommands(kv: Command): void {
  const versions = kv
    .command('versions')
    .description(
      'choose the prefixes whose keys have versions, for "kv log", --at and "kv rollback"',
    )
  versions
    .command('enable')
    .description('keep the versions of all keys with a prefix from now on, or change their bounds')
    .argument('<prefix>', 'what the keys begin with')
    .option('--size <size>', 'space for the versions, from 64k to 256m (default: 64m)', parseSize)
    .option('--days <count>', 'how long they are kept, up to 3650 (default: 30)', parseDays)
    .examples(
      'raft-nginx kv versions enable app/',
      'raft-nginx kv versions enable app/ --size 8m --days 90',
    )
    .writes(enable)
  versions
    .command('disable')
    .description('delete the versions of a prefix, and keep no more; the keys stay')
    .argument('<prefix>', 'as "kv versions list" shows it')
    .examples('raft-nginx kv versions disable app/')
    .writes(disable)
  versions
    .command('list')
    .description('list the prefixes that have versions, and how far back these go')
    .reads(list)
}

function parseSize(text: string): number {
  const [, number, unit = ''] = /^(\d{1,9}) ?([km])(?:i?b)?$/i.exec(text) ?? []
  const bytes = Number(number) * (unit.toLowerCase() === 'k' ? 1024 : MIB)
  if (keepRequest.shape.maxBytes.safeParse(bytes).success) return bytes
  throw new InvalidArgumentError('It must be a size from 64k to 256m.')
}

function parseDays(text: string): number {
  const days = Number(text.replace(/d$/, ''))
  if (keepRequest.shape.maxDays.safeParse(days).success) return days
  throw new InvalidArgumentError('It must be a whole number from 1 to 3650.')
}

async function fetchVersionedPrefixes({ client }: Context): Promise<readonly VersionedPrefix[]> {
  return (await client.get<PrefixList>(VERSIONS_PATH)).prefixes
}

async function findPrefix(context: Context, prefix: string) {
  const versioned = await fetchVersionedPrefixes(context)
  const overlaps = (other: string) => prefix.startsWith(other) || other.startsWith(prefix)
  return {
    old: versioned.find(stored => stored.prefix === prefix),
    overlapping: versioned.find(stored => overlaps(stored.prefix)),
  }
}

async function enable(
  context: Context,
  prefix: string,
  { size, days }: EnableOptions,
): Promise<void> {
  if (prefix === '') throw failure('the prefix is empty; give one such as app/')
  const { old, overlapping } = await findPrefix(context, prefix)

  // A preview sends no request, so it repeats the leader's check.
  if (context.preview && old === undefined && overlapping !== undefined)
    throw failure(
      `this prefix overlaps ${JSON.stringify(overlapping.prefix)}, which already has versions, and prefixes cannot nest`,
    )

  const body = { prefix, maxBytes: size, maxDays: days }
  if (!context.preview) await send(context, 'enable', body)

  // A bound that the command does not give keeps its old value, or gets the default.
  const fallback = old ?? DEFAULT_BOUNDS
  const bounds = boundsText({
    maxBytes: size ?? fallback.maxBytes,
    maxDays: days ?? fallback.maxDays,
  })
  const what = `versions of the keys below ${JSON.stringify(prefix)}`
  const changed = old && `${did(context, 'change')} ${what}: ${boundsText(old)} → ${bounds}`
  const line = changed ?? `${did(context, 'start')} keeping ${what}: ${bounds}`
  const isSame = old !== undefined && boundsText(old) === bounds
  reportChange(context, { summary: [isSame ? `unchanged: ${what}: ${bounds}` : line] })
}

async function disable(context: Context, prefix: string): Promise<void> {
  const { old, overlapping } = await findPrefix(context, prefix)
  if (old === undefined && overlapping !== undefined)
    throw failure(
      `versions are on for ${JSON.stringify(overlapping.prefix)}; to turn them off, name exactly that prefix`,
    )

  if (!context.preview) await send(context, 'disable', { prefix })
  const what = `versions of the keys below ${JSON.stringify(prefix)}`
  const line = old ? `${did(context, 'remove')} all ${what}` : `unchanged: there are no ${what}`
  reportChange(context, { summary: [line] })
}

async function send({ client }: Context, route: string, body: object): Promise<void> {
  await client.expect({
    ...jsonRequest('POST', `${VERSIONS_PATH}/${route}`, body),
    repeatable: true,
  })
}

async function list(context: Context): Promise<void> {
  const prefixes = await fetchVersionedPrefixes(context)
  const rows = prefixes.map(stored => [
    JSON.stringify(stored.prefix),
    boundsText(stored),
    sizeText(stored.bytes),
    `${momentText(Date.parse(stored.since))} (index ${stored.sinceIndex})`,
  ])
  const table = formatTable([['prefix', 'keeps', 'uses', 'goes back to'], ...rows])
  const none = 'no keys have versions; "raft-nginx kv versions enable PREFIX" turns them on'
  printResult(context, prefixes, rows.length === 0 ? none : table)
}

function boundsText({ maxBytes, maxDays }: Pick<VersionedPrefix, 'maxBytes' | 'maxDays'>): string {
  return `${countOf(maxDays, 'day')}, up to ${sizeText(maxBytes)}`
}
