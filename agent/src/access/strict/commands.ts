/**
 * Defines `raft-nginx strict set` and `strict show`. In strict mode the cluster refuses a change
 * that looks like a mistake, instead of only warning about it.
 */
import { Argument } from 'commander'
import { did, reportChange } from '../../cli/changes.ts'
import { jsonRequest } from '../../cli/client.ts'
import type { Command } from '../../cli/command.ts'
import { type Context, printResult } from '../../cli/context.ts'
import { STRICT_PATH, type StrictSetting } from '../../platform/strict.ts'

const MODES = ['on', 'off']

export function addStrictCommands(program: Command): void {
  const parent = program
    .command('strict')
    .description('refuse changes that look like mistakes, instead of warning')
  parent
    .command('set')
    .description('switch strict mode for all commands, the HTTP API and the web page')
    .addArgument(new Argument('<mode>', 'on refuses, off warns').choices(MODES))
    .suggests(MODES)
    .examples('raft-nginx strict set on')
    .writes(setMode)
  parent
    .command('show')
    .description("show the cluster's setting; --strict and --no-strict override it for one command")
    .examples('raft-nginx strict show')
    .reads(async context => {
      const setting = await context.client.get<StrictSetting>(STRICT_PATH)
      printResult(context, setting, `strict mode is ${setting.strict ? 'on' : 'off'}`)
    })
}

async function setMode(context: Context, mode: string): Promise<void> {
  const { client, preview } = context
  const before = await client.get<StrictSetting>(STRICT_PATH)
  const after = { strict: mode === 'on' }

  if (!preview) await client.expect({ ...jsonRequest('PUT', STRICT_PATH, after), repeatable: true })

  const line =
    before.strict === after.strict
      ? `unchanged: strict mode is ${mode}`
      : `${did(context, 'switch')} strict mode ${mode}`
  reportChange(context, { json: after, summary: [line] })
}
