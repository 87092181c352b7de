/** Runs the flags of `site set` on a spec, without a cluster. */
import { Command } from '../../../src/cli/command.ts'
import { commandWords } from '../../../src/sites/model/sites/command-words.ts'
import type { SiteSpec } from '../../../src/sites/model/sites/site.ts'
import { parseSpec } from '../../../src/sites/site/changes.ts'
import { editSpec } from '../../../src/sites/site/cli/edit.ts'
import { addSiteFlags } from '../../../src/sites/site/cli/options.ts'

/** What `site set` makes of these words after its name. */
export function afterFlags(before: SiteSpec, words: readonly string[]): SiteSpec {
  const command = new Command('set', () => {
    throw new Error('the command is only parsed')
  })
  const takeSteps = addSiteFlags(command)
  const { operands, unknown } = command.exitOverride().parseOptions([...words])
  if (unknown.length > 0) throw new Error(`unknown options: ${unknown.join(' ')}`)
  return parseSpec(editSpec(before, operands, takeSteps()))
}

export function afterEqualCommand(before: SiteSpec, wanted: SiteSpec): SiteSpec {
  return afterFlags(before, commandWords('shop.example', wanted, before).slice(3))
}
