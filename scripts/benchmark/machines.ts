/** Measures deployed state machines: see `USAGE`. */

import { lineBreaks, writeFigures } from './figures.ts'
import { describeSetup, setupText } from './host.ts'
import { measureIdle, measureWrites } from './machines/rates.ts'
import { measureState } from './machines/state.ts'
import {
  COMMON_HELP,
  commonOptions,
  FLAG,
  listOf,
  oneOf,
  option,
  positive,
  readOptions,
  whole,
} from './options.ts'
import { inSession, requireNginx, within } from './session.ts'

export const USAGE = `Measures the state machines of "raft-nginx machine deploy", with three agents on this host. Each part takes about two minutes.
Exit status: 0 every "must" holds; 1 otherwise.

usage: scripts/bench machines [options]

  --only LIST           parts, separated by commas (default: all)
                          writes  writes a second: keys; a counter with Hono routes, by --machine and deployed; the short form
                          idle    writes of keys beside an idle module, without state and with the largest of --megabytes
                          state   the time of a deployment, a snapshot and a rebuild, and what keys notice of them
  --seconds N           writes, idle: measured time per repetition (default 1.5)
  --repetitions N       writes, idle: how many times that is measured; the order changes (default 9)
  --concurrency N       writes, idle: requests in flight (default 64)
  --nginx               writes, idle: write through the leader's nginx (default: to its agent)
  --megabytes LIST      sizes of the state (default 1,10,30)
  --times N             state: how often each is measured (default 3)
  --write-docs          write the tables into scripts/benchmark/reports.md, and their excerpts into the manual
  --base-port N         first of 400 loopback ports (default 22400)
${COMMON_HELP}
`

const PARTS = { writes: measureWrites, idle: measureIdle, state: measureState }
const PART_NAMES = Object.keys(PARTS) as (keyof typeof PARTS)[]

const OPTIONS = {
  ...commonOptions(22_400),
  only: option(listOf(oneOf(PART_NAMES)), PART_NAMES),
  seconds: option(positive, 1.5),
  repetitions: option(whole(1, 1000), 9),
  concurrency: option(whole(1, 1024), 64),
  nginx: FLAG,
  megabytes: option(listOf(whole(1, 60)), [1, 10, 30]),
  times: option(whole(1, 100), 3),
  writeDocs: FLAG,
}

export function main(args: readonly string[]): Promise<number> {
  return inSession(readOptions(OPTIONS, args), async (session, options) => {
    let allHold = true
    for (const part of options.only) {
      const nginx = options.nginx && part !== 'state' ? requireNginx() : null
      const setup = setupText(describeSetup(session, nginx))
      const { text, method, holds } = await within(session, part, own => PARTS[part](own, options))
      const report = `${text}\n\n${lineBreaks(`${setup}\n${method}`)}\n`
      console.log(report)
      if (options.writeDocs) writeFigures(`scripts/bench machines --only ${part}`, report)
      allHold &&= holds
    }
    return allHold ? 0 : 1
  })
}
