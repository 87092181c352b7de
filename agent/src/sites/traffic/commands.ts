/**
 * Defines `raft-nginx top`, which shows the traffic and health of the fleet, and exports
 * `site logs` from cli/logs.ts. `top` shows either an overview, with a row for each site, pool,
 * backend, gateway or group, or the detail of one of them, which is called the subject.
 */

import { setTimeout as pause } from 'node:timers/promises'
import { Option } from 'commander'
import type { Command } from '../../cli/command.ts'
import { failure, usageError } from '../../cli/command-error.ts'
import { type Context, joinLines, parseSeconds } from '../../cli/context.ts'
import { withQuery } from '../../sdk/client/encoding.ts'
import {
  BREAKDOWNS,
  type Breakdown,
  RANGES,
  type Range,
  TRAFFIC_DETAIL_PATH,
  TRAFFIC_PATH,
  type TrafficDetail,
  type TrafficOverview,
} from '../model/traffic/api-types.ts'
import type { LoadLayout } from './cli/screen.ts'
import { type Layout, Screen, type ScreenSelection, terminalWidth } from './cli/screen.ts'
import { detailPage, overviewPage } from './cli/top-text.ts'
import type { Subject } from './view.ts'

interface TopOptions extends Omit<Subject, 'site'> {
  readonly by?: Breakdown
  readonly range: Range
  readonly once?: boolean
  /** The time between updates, in milliseconds. */
  readonly interval?: number
}

const INTERVAL_MS = 1_000
const INTERVAL_MS_MIN = 200

const EPILOGUE = `
In a terminal it goes on until you press q. Into a pipe, and with --json, it prints
once, or again and again with --interval. The figures are those of all gateways.`

export function addTopCommand(program: Command): void {
  const command = program
    .command('top')
    .description('show the traffic and the health of sites, pools, backends and gateways, live')
    .argument('[site]', 'show this site in detail')
    .addOption(new Option('--by <what>', 'what gets a row (default: site)').choices(BREAKDOWNS))
    .option('--pool <name>', 'show this pool in detail, beside its canary')
    .option('--server <address>', 'show this backend in detail')
    .option('--gateway <id>', 'show the requests of this gateway in detail')
    .option('--group <name>', 'show the requests of this group of gateways in detail')
    .addOption(new Option('--range <time>', 'the time until now').choices(RANGES).default('1m'))
    .option('--once', 'print once, also in a terminal')
    .option('--interval <seconds>', 'time between two updates (default: 1)', parseSeconds)
    .addHelpText('after', EPILOGUE)
    .examples(
      'raft-nginx top',
      'raft-nginx top shop.example',
      'raft-nginx top --by server --range 1h --once',
    )
    .reads(top)
  command.refuseEmptyArguments()
}

async function top(context: Context, site: string | undefined, options: TopOptions): Promise<void> {
  const { by, range, pool, server, gateway, group, once, interval } = options
  const subject = { site: site?.toLowerCase(), pool, server, gateway, group }
  const isDetail = Object.values(subject).some(name => name !== undefined)
  if (isDetail && by !== undefined)
    throw usageError(
      '--by applies only to the overview; a detail view always shows pools, backends and gateways',
    )

  const choice = { by: by ?? 'site', subject: isDetail ? subject : null, range }
  const intervalMs = Math.max(INTERVAL_MS_MIN, interval ?? INTERVAL_MS)
  const { TERM } = context.env

  // In a terminal, show the interactive screen.
  if (context.stdout.isTTY && TERM !== 'dumb' && !once && !context.json) {
    const load: LoadLayout = async (...asked) => (await fetchTraffic(context, ...asked)).layout
    return new Screen(context, choice, load).run(intervalMs)
  }

  // Otherwise print once, and with --interval again until Ctrl-C.
  await print(context, choice)
  if (once || interval === undefined) return
  const signal = context.interrupt()
  try {
    for (;;) {
      await pause(intervalMs, null, { signal })
      if (!context.json) context.stdout.write('\n')
      await print(context, choice, signal)
    }
  } catch (error) {
    if (!signal.aborted) throw error
  }
}

async function print(
  context: Context,
  choice: ScreenSelection,
  signal?: AbortSignal,
): Promise<void> {
  const { json, layout } = await fetchTraffic(context, choice, signal)
  // The layout returns the lines of the heading and of the tables, fitted to the width of the
  // terminal.
  const { head, body } = layout(terminalWidth(context))
  const lines = context.json ? [JSON.stringify(json)] : [...head, ...body].map(({ text }) => text)
  context.stdout.write(`${joinLines(lines)}\n`)
}

/**
 * Fetches the overview or the detail, and returns it as JSON and as a function that lays it out.
 */
async function fetchTraffic(
  { client }: Context,
  { by, subject, range }: ScreenSelection,
  signal?: AbortSignal,
): Promise<{ readonly json: object; readonly layout: Layout }> {
  if (subject === null) {
    const json = await client.get<TrafficOverview>(withQuery(TRAFFIC_PATH, { by, range }), signal)
    return { json, layout: width => overviewPage(json, width) }
  }

  // The response has a row for the subject if the subject is stored or has had requests. Without a
  // row, the name is wrong, unless some gateway that might know it has not responded.
  const path = withQuery(TRAFFIC_DETAIL_PATH, { ...subject, range })
  const json = await client.get<TrafficDetail>(path, signal)
  // `BREAKDOWNS` lists the kinds of subject. The response has a list of rows for each, such as
  // `sites`.
  const unknown = BREAKDOWNS.find(
    breakdown => subject[breakdown] !== undefined && json[`${breakdown}s`].length === 0,
  )
  if (unknown !== undefined && json.missing.length === 0) {
    throw failure(
      `there is no ${unknown} ${subject[unknown]}, and none had requests in the last ${range}; see "raft-nginx top --by ${unknown}"`,
    )
  }
  return { json, layout: width => detailPage(json, subject, width) }
}

export { addLogsCommand } from './cli/logs.ts'
