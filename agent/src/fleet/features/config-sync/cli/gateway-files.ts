/**
 * Checks the other gateways before `config-sync push /etc/nginx` stores anything. The push is
 * refused if its files refer to a path that a gateway lacks, such as a `root` directory. The
 * command prints a warning if the push replaces a gateway's own file.
 */

import { CommandError, failure } from '../../../../cli/command-error.ts'
import type { Context } from '../../../../cli/context.ts'
import { namesText } from '../../../../shared/model/gateways/progress-text.ts'
import type { FileCheckReply, FileQuestion } from '../api-types.ts'
import { hostPathOf } from '../companion/release-files.ts'
import { type Edits, type Files, hashOf } from '../revisions/files.ts'
import { type StoredFiles, tryRevisionRoute } from './cluster.ts'
import type { NginxFolder } from './nginx-folder.ts'

interface Push {
  /** The pushed /etc/nginx. It is null for a push of any other directory, which needs no check. */
  readonly source: NginxFolder | null
  /** The files that the cluster has now. */
  readonly stored: StoredFiles
  /** The new content of each changed file, by name. Null deletes the file. */
  readonly edits: Edits
}

/**
 * Asks the gateways about the files of a push. Only changed files are checked, so that a missing
 * path that the operator has accepted once does not block later pushes.
 * @throws CommandError if a gateway lacks a path, unless the push is forced
 */
export async function checkGatewayFiles(
  context: Context,
  { source, stored, edits }: Push,
  isForced: boolean,
): Promise<void> {
  if (source === null) return
  const question = buildFileQuestion(source, stored.files, edits)
  if (question.needed.length + question.added.length === 0) return

  const warn = (line: string) => context.stderr.write(`warning: ${line}\n`)
  // The check is a POST that changes nothing, so `mayWrite` allows it even in a preview.
  const checkContext = {
    ...context,
    client: context.client.with({ mayWrite: true, timeoutMs: 20_000 }),
  }
  // This calls `/v1/structure/check`. The result is null if the agent lacks that route.
  const reply = await tryRevisionRoute<FileCheckReply>(checkContext, 'check', question).catch(
    error => {
      if (!(error instanceof CommandError) || error.status !== 403) throw error
      warn("the files of the other gateways were not checked: that needs an administrator's token")
      return { gateways: [] }
    },
  )
  if (reply === null)
    throw failure(
      `to push ${source.folder}, run "sudo raft-nginx host refresh --config-sync" on every host, with version 1.4 or later`,
    )

  // Gateways that gave the same answer share one item, and `nodes` has their names. `differs` lists the files that are
  // new in this push but already exist on those gateways with different content.
  const lacking = reply.gateways.flatMap(({ nodes, lacks, differs, error }) => {
    const names = namesText(nodes)
    if (error !== null) warn(`the files of ${names} were not checked: ${error}`)
    for (const path of differs) warn(`this push replaces ${path} on ${names}`)
    return lacks.map(path => `${names} lacks ${path}`)
  })

  if (lacking.length > 0 && !isForced)
    throw failure(
      `the files refer to others that are not pushed:\n  ${lacking.join('\n  ')}\nNothing was stored. Create them there, or push with --force`,
    )
  for (const line of lacking) warn(line)
}

/** Lists the paths that the changed files need, and the files that are new to the cluster. */
function buildFileQuestion(
  { needs, folder }: NginxFolder,
  stored: Files,
  edits: Edits,
): FileQuestion {
  const needed = new Set([...edits.keys()].flatMap(name => needs.get(name) ?? []))
  const added = [...edits].flatMap(([name, content]) =>
    content === null || stored.has(name)
      ? []
      : { path: hostPathOf(name, folder), sha256: hashOf(content) },
  )
  return { needed: [...needed], added }
}
