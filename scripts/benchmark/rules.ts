/** Measures rules: see `USAGE`. */

import { lineBreaks } from './figures.ts'
import { describeSetup, setupText } from './host.ts'
import {
  COMMON_HELP,
  commonOptions,
  listOf,
  oneOf,
  option,
  optional,
  positive,
  readOptions,
  type Values,
  whole,
} from './options.ts'
import { measureChanges } from './rules/changes.ts'
import { measureLimitError } from './rules/limit-error.ts'
import { inSession, requireNginx, type Session, within } from './session.ts'
import { type RowName, showRows } from './sites.ts'

export const USAGE = `Measures what rules cost a proxied page; then how far a fleet exceeds a rate limit. Each part takes about two minutes.

usage: scripts/bench rules [options]

  --only PART           error; changes, which times an import and purges;
                        cost or pools, which are rows of "scripts/bench sites": pool,rules,limit and pool
  --entries N           cost, changes: addresses on the list, and redirects (default 100000)
  --seconds N           cost, pools: measured time per repetition (default 0.5)
  --repetitions N       cost, pools: how many times that is measured (default 5)
  --gateways LIST       error: sizes of the fleets without edges (default 3,10)
  --base-port N         first of 100 loopback ports for each gateway, and 100 more (default 21000)
${COMMON_HELP}
`

const OPTIONS = {
  ...commonOptions(21_000),
  only: optional(oneOf(['cost', 'error', 'pools', 'changes'])),
  entries: option(whole(1, 100_000), 100_000),
  seconds: option(positive, 0.5),
  repetitions: option(whole(1, 100), 5),
  gateways: option(listOf(whole(2, 16)), [3, 10]),
}

type Options = Values<typeof OPTIONS>

const PARTS = {
  cost: (session, options) => showSites(session, options, ['pool', 'rules', 'limit']),
  pools: (session, options) => showSites(session, options, ['pool']),
  error: (session, options) => show(session, options, measureLimitError),
  changes: (session, options) => show(session, options, measureChanges),
} satisfies Record<string, (session: Session, options: Options) => Promise<void>>

export function main(args: readonly string[]): Promise<number> {
  return inSession(readOptions(OPTIONS, args), async (session, options) => {
    for (const part of options.only === null ? (['cost', 'error'] as const) : [options.only])
      await within(session, part, own => PARTS[part](own, options))
  })
}

async function show(
  session: Session,
  options: Options,
  measure: (session: Session, options: Options) => Promise<string>,
): Promise<void> {
  const setup = setupText(describeSetup(session, requireNginx({ withMemory: true })))
  console.log(`${await measure(session, options)}\n\n${lineBreaks(setup)}\n`)
}

function showSites(
  session: Session,
  { entries, seconds, repetitions }: Options,
  only: readonly RowName[],
): Promise<void> {
  return showRows(session, { entries, seconds: seconds * repetitions, only })
}
