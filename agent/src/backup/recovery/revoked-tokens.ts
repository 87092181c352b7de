/**
 * Keeps a restore to an earlier time from reviving a token that was revoked later, perhaps because it was stolen. A second replay,
 * to the end of the backup, shows which tokens are left there. Tokens that were created later are not taken over.
 */
import { mkdir, rm } from 'node:fs/promises'
import { storedToken, TOKEN_RECORDS } from '../../access/tokens/feature.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { encodeCommand } from '../../store/api/kv/command.ts'
import type { Series } from '../archive/reader.ts'
import { StorageError } from '../storage/storage.ts'
import type { Replay } from './replay.ts'
import { listLine } from './report-text.ts'
import { type ReplayOptions, type ReplayResult, replaySeries } from './sources.ts'

const NO_ADMIN_LEFT =
  'no admin token is left. If commands ask for one, create an empty file acl-bootstrap-reset in the raft_dir of the leader, and run "raft-nginx acl bootstrap" there'

/**
 * Deletes from `replay` the tokens that the end of the series lacks.
 * @param options its `directory` is made, and deleted again
 * @returns warnings for the operator
 * @throws StorageError if a later attempt may succeed
 */
export async function dropRevokedTokens(
  { replay, continuedBy: series }: ReplayResult,
  options: Omit<ReplayOptions, 'atMs'>,
): Promise<string[]> {
  if (series === null) return []
  const tokens = await tokensIn(replay)
  if (tokens.size === 0) return []
  const last = await lastTokensOf(series, options).catch((error: Error) => error)
  if (last instanceof StorageError && last.isTransient) throw last
  // Damage after that time is a usual reason for such a restore, and must not prevent it.
  if (last instanceof Error)
    return [
      `revoke again each token that you revoked after that time, because the later backup is unusable: ${messageOf(last).split('\n')[0]}`,
    ]

  const revoked: string[] = []
  const changed: string[] = []
  for (const [accessor, { name, index }] of tokens) {
    if (!last.has(accessor)) {
      revoked.push(name)
      const operations = [TOKEN_RECORDS.delete(accessor)]
      await replay.execute(encodeCommand({ kind: 'transaction', operations }))
    } else if (last.get(accessor)?.index !== index) changed.push(name)
  }
  const admins = [...tokens].filter(([, { isAdmin }]) => isAdmin)
  const hasLostAdmins = admins.length > 0 && admins.every(([accessor]) => !last.has(accessor))
  return [
    ...listLine('these tokens were revoked or have expired later, and are left out', revoked),
    ...listLine('these tokens were changed later, and have their earlier rights', changed),
    ...(hasLostAdmins ? [NO_ADMIN_LEFT] : []),
  ]
}

/** Maps each token's accessor to its name, and to the log index of its last change. */
type Tokens = Map<
  string,
  { readonly name: string; readonly index: number; readonly isAdmin: boolean }
>

async function tokensIn({ configured }: Replay): Promise<Tokens> {
  const records = configured.kind === 'keys' ? await TOKEN_RECORDS.all(configured.stateMachine) : []
  return new Map(
    records.map(record => {
      const { id, index } = record
      const token = record.checked(storedToken)
      return [id, { name: token?.name || id, index, isAdmin: token?.role === 'admin' }]
    }),
  )
}

async function lastTokensOf(series: Series, options: Omit<ReplayOptions, 'atMs'>): Promise<Tokens> {
  await mkdir(options.directory)
  try {
    const { replay } = await replaySeries(series, { ...options, atMs: null })
    return await tokensIn(replay).finally(() => replay.close())
  } finally {
    await rm(options.directory, { recursive: true, force: true })
  }
}
