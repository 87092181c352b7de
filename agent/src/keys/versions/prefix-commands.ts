/**
 * Defines `kv versions enable`, `disable` and `list`, which choose the key prefixes whose earlier
 * values the store keeps. The bounds of a prefix limit the size and the age of its versions.
 */

import { InvalidArgumentError } from 'commander'
import { did, reportChange } from '../../cli/changes.ts'
import { jsonRequest } from '../../cli/client.ts'
import type { Command } from '../../cli/command.ts'
import { failure } from '../../cli/command-error.ts'
import { type Context, formatTable, printResult } from '../../cli/context.ts'
import { countOf, sizeText } from '../../lib/pure/format.ts'
import { momentText } from '../../types/moment.ts'
import {
  DEFAULT_BOUNDS,
  keepRequest,
  type PrefixList,
  VERSIONS_PATH,
  type VersionedPrefix,
} from './api-types.ts'

const MIB = 1024 * 1024

interface EnableOptions {
  readonly size?: number
  readonly days?: number
}

export function addPrefixCommands(kv: Command): void {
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

async function enable(
  context: Context,
  prefix: string,
  { size, days }: EnableOptions,
): Promise<void> {
  if (prefix === '') throw failure('the prefix is empty; give one such as app/')
  const versioned = await fetchVersionedPrefixes(context)
  const old = versioned.find(stored => stored.prefix === prefix)
  const overlapping = versioned.find(
    stored => prefix.startsWith(stored.prefix) || stored.prefix.startsWith(prefix),
  )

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
  const versioned = await fetchVersionedPrefixes(context)
  const old = versioned.find(stored => stored.prefix === prefix)
  const overlapping = versioned.find(
    stored => prefix.startsWith(stored.prefix) || stored.prefix.startsWith(prefix),
  )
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
