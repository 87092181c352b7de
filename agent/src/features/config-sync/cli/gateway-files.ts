/**
 * Checks a push of /etc/nginx before it is stored: reports the files that another gateway lacks,
 * and that gateway's own files that the push replaces.
 */

import { CommandError, failure } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { namesText } from '../../../model/gateways/progress-text.ts'
import type { FileCheckReply, FileQuestion } from '../api-types.ts'
import { hostPathOf } from '../companion/release-files.ts'
import { type Edits, type Files, hashOf, printable } from '../revisions/files.ts'
import { askRevisions, type Stored } from './cluster.ts'
import type { NginxFolder } from './nginx-folder.ts'

interface Push {
  /** Null if another kind of directory is pushed, which is not checked. */
  readonly source: NginxFolder | null
  readonly stored: Stored
  readonly edits: Edits
}

/**
 * Checks only the changed files, so that a missing file that the operator has accepted does not
 * block later pushes.
 * @throws CommandError
 */
export async function checkGatewayFiles(
  context: Context,
  { source, stored, edits }: Push,
  isForced: boolean,
): Promise<void> {
  if (source === null) return
  const question = questionOf(source, stored.files, edits)
  if (question.needed.length + question.added.length === 0) return
  const warn = (line: string) => context.stderr.write(printable(`warning: ${line}\n`))
  const asking = { ...context, client: context.client.with({ mayWrite: true, timeoutMs: 20_000 }) }
  const reply = await askRevisions<FileCheckReply>(asking, 'check', question).catch(error => {
    if (!(error instanceof CommandError) || error.status !== 403) throw error
    warn("the files of the other gateways were not checked: that needs an administrator's token")
    return { gateways: [] }
  })
  if (reply === null)
    throw failure(
      `to push ${source.folder}, run "sudo raft-nginx host refresh --config-sync" on every host, with version 1.4 or later`,
    )
  const lacking = reply.gateways.flatMap(({ nodes, lacks, differs, error }) => {
    const names = namesText(nodes)
    if (error !== null) warn(`the files of ${names} were not checked: ${error}`)
    for (const path of differs) warn(`this push replaces ${path} on ${names}`)
    return lacks.map(path => `${names} lacks ${path}`)
  })
  if (lacking.length > 0 && !isForced)
    throw failure(
      printable(
        `the files refer to others that are not pushed:\n  ${lacking.join('\n  ')}\nNothing was stored. Create them there, or push with --force`,
      ),
    )
  for (const line of lacking) warn(line)
}

function questionOf({ needs, folder }: NginxFolder, stored: Files, edits: Edits): FileQuestion {
  const needed = new Set([...edits.keys()].flatMap(name => needs.get(name) ?? []))
  const added = [...edits].flatMap(([name, content]) =>
    content === null || stored.has(name)
      ? []
      : { path: hostPathOf(name, folder), sha256: hashOf(content) },
  )
  return { needed: [...needed], added }
}
