/** `nginx render` and `nginx check`, which pass their options on to `nginx/render-main.ts`. */
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { did, reportChange } from '../cli/changes.ts'
import type { Command } from '../cli/command.ts'
import { CommandError, EXIT, failure, usageError } from '../cli/command-error.ts'
import type { Context } from '../cli/context.ts'
import { messageWithCauses } from '../lib/pure/error-message.ts'
import { countOf, firstLines } from '../lib/pure/format.ts'
import { type Installation, main as render } from '../nginx/render-main.ts'

interface FileChange {
  readonly action: 'create' | 'change'
  readonly file: string
}

export function addNginxCommands(program: Command): void {
  const nginx = program
    .command('nginx')
    .description('generate the nginx configuration of a gateway')
    .examples(
      'raft-nginx nginx render --config agent.json --drop-in /etc/nginx --reload',
      'raft-nginx nginx render --help',
    )
  const addCommand = (name: string, description: string): Command =>
    nginx
      .command(name)
      .description(description)
      .usage(
        '(--config FILE | --members FILE --node ID --socket PATH) (--prefix DIR --listen PORT | --drop-in DIR) [options]',
      )
      .argument('[options...]')
      // The renderer has its own --help.
      .helpOption(false)
      .allowUnknownOption()
      .offline()
  addCommand('render', 'write the configuration, after testing it with nginx -t').writes(install)
  addCommand('check', 'only test the configuration; takes the options of "nginx render"').reads(
    (_context, args: string[]) => runRenderer([...args, '--check']),
  )
}

async function install(context: Context, args: readonly string[]): Promise<void> {
  const planned: (Installation & { readonly changes: readonly FileChange[] })[] = []
  await runRenderer(args, installation => {
    planned.push({ ...installation, changes: changesOf(installation) })
    return !context.preview
  })
  // None after --help and --check.
  for (const { folder, files, reloads, changes } of planned) {
    const lines = changes.map(({ action, file }) => `${did(context, action)} ${file}`)
    const summary = [
      ...firstLines(lines),
      ...(lines.length === 0 ? [`unchanged: ${countOf(files.size, 'file')} in ${folder}`] : []),
      ...(reloads ? [`${did(context, 'reload')} nginx`] : []),
      ...(context.preview ? ['nginx -t creates files, so only "nginx check" runs it'] : []),
    ]
    reportChange(context, { summary, json: { changes }, data: '' })
  }
}

function changesOf({ folder, files }: Installation): FileChange[] {
  return [...files].flatMap(([name, text]): FileChange[] => {
    const file = join(folder, name)
    if (!existsSync(file)) return [{ action: 'create', file }]
    return readFileSync(file, 'utf8') === text ? [] : [{ action: 'change', file }]
  })
}

async function runRenderer(...args: Parameters<typeof render>): Promise<void> {
  const code = await render(...args).catch(error => {
    // `parseArgs` of Node throws these for unknown or incomplete options.
    const isUsageError = error instanceof TypeError && 'code' in error
    throw (isUsageError ? usageError : failure)(messageWithCauses(error))
  })
  // The renderer has printed the reason.
  if (code !== 0) throw new CommandError(EXIT.failed, '', null)
}
