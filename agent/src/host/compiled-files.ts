/** Steps around the files of the compiler. nginx includes them by a pattern, so it can always do without them. */

import { rmSync } from 'node:fs'
import type { Config } from '../platform/settings/config.ts'
import { COMPILER_UNIT, type InstallationPaths } from '../platform/settings/installation-paths.ts'
import { isThere, takeFileStep } from './file-steps.ts'
import type { Host } from './host.ts'
import { writtenFiles } from './services.ts'
import { afterUndo, type Step } from './steps.ts'

/** What `init` and `join` put into agent.json. */
export const AUTO_RELOAD = { rules: { reload: 'auto' } } as const

/** Adds `AUTO_RELOAD` to the valid text of an agent.json without settings for rules, and changes nothing else. */
export function withAutoReload(text: string): string {
  if ('rules' in JSON.parse(text)) return text
  return text.replace(/\{(\s*)/, '{$1"rules": { "reload": "auto" },$1')
}

/** Comes before the start of the compiler: if that is undone, deletes the files of a first run. */
export function forgetFirstRunStep({ compiled, compiledLink }: InstallationPaths): Step {
  const created = [compiledLink, compiled].filter(path => !isThere(path))
  return afterUndo(() => {
    for (const path of created) rmSync(path, { recursive: true, force: true })
    return null
  })
}

/**
 * A generation may not fit snippets of another version, or with other options. If the test fails, this step repeats it
 * without the generation. The compiler makes a new one when it is restarted.
 */
export function orWithoutGeneration({ compiledLink }: InstallationPaths, test: Step): Step {
  const unlink = takeFileStep(compiledLink)
  const perform = async (): Promise<void> => {
    try {
      await test.perform()
    } catch (error) {
      if (!isThere(compiledLink)) throw error
      await unlink.perform()
      try {
        await test.perform()
      } catch (again) {
        await unlink.undo()
        throw again
      }
    }
  }
  return { ...test, perform, undo: unlink.undo }
}

/** Said once, when a host gets the compiler and its operator has not chosen `auto`. */
export function reloadNotes({ places }: Host, config: Config): string[] {
  if (config.rules.reload === 'auto' || writtenFiles(places, COMPILER_UNIT).length > 0) return []
  return [
    `Rules are now compiled into nginx's configuration, which makes requests faster. nginx is not reloaded for that until you run "raft-nginx rules compile". To have it done after each change, add "rules": { "reload": "auto" } to ${places.config} and run: sudo raft-nginx host refresh`,
  ]
}
