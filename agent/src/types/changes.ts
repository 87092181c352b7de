/** The JSON of `/v1/changes`, for the agent, the command line and the page. `/v1/history/{key}` is another thing: see keys/api. */

import { z } from 'zod'
import type { Json } from '../lib/pure/json-type.ts'
import { finding } from './rules/guard-schema.ts'

export const CHANGES_PATH = '/v1/changes'
export const DIFF_PATH = '/v1/changes/diff'
export const UNDO_PATH = '/v1/changes/undo'
export const ROLLBACK_PATH = '/v1/changes/rollback'

/** What the sender of a write says about it. The values are percent-encoded UTF-8. */
export const NOTE_HEADERS = {
  message: 'X-Raft-Message',
  claimed: 'X-Raft-Claimed-Author',
  via: 'X-Raft-Via',
  /** Any value: a person has typed it. */
  byHand: 'X-Raft-By-Hand',
} as const

/** In characters. */
export const NOTE_LENGTH_MAX = 500

const count = z.int().min(0)
const number = z.int().min(1)

const author = z
  .strictObject({
    kind: z
      .enum(['token', 'user', 'agent', 'cluster', 'unknown'])
      .describe('user: of a host. cluster: its own work. unknown: nobody had to prove anything.'),
    name: z.string().describe('Of the token, the user or the agent; may be empty.'),
    accessor: z.string().optional().describe('Of the token.'),
    host: z.string().optional().describe('The member that has taken the request.'),
    address: z.string().optional().describe('From where it came, if that is another host.'),
  })
  .describe('What the cluster has verified.')

export const origin = z.strictObject({
  author,
  claimed: z.string().optional().describe('Who the client says it is. Nobody has checked it.'),
  message: z.string().optional(),
  via: z.string().optional().describe('The command or program, as the client names it.'),
  byHand: z.boolean().optional().describe('The client says that a person has typed it.'),
})

const named = {
  kind: z.string().describe('A kind of rule, such as site or redirect; or token, certificate, …'),
  id: z.string(),
}
const verb = z.enum(['added', 'changed', 'removed'])
const counts = z.array(
  z.strictObject({ kind: z.string(), added: count, changed: count, removed: count }),
)

const change = z
  .strictObject({
    number,
    time: z.iso.datetime().describe("By the leader's clock."),
    ...origin.shape,
    summary: z.string().describe('What has changed, in one line.'),
    counts,
    objects: z.array(z.strictObject({ ...named, verb })).describe('The first ten.'),
    automatic: z.boolean().optional().describe('The routine of a program, such as a ban.'),
    undoes: number.optional().describe('It is the undo of that change.'),
    rollsBackTo: count.optional().describe('It is a rollback to the state after that change.'),
  })
  .meta({ id: 'HistoryChange' })

export const changeList = z.strictObject({
  changes: z
    .array(change.extend({ canUndo: z.boolean().describe('Undo knows its kinds of objects.') }))
    .describe('The newest first.'),
  next: number.optional().describe('`before` for the next page; missing on the last.'),
  automatic: count.describe('Automatic changes after `since`, listed or not.'),
})

const state = z.record(z.string(), z.unknown()).nullable()

const changedObject = z.strictObject({
  ...named,
  before: state.describe('null: it did not exist. Secrets are left out.'),
  after: state.describe('null: it is removed.'),
})

export const difference = z.strictObject({
  change: change.optional().describe('If one change was asked for.'),
  since: count.optional().describe('The last change that is not included; 0: none.'),
  automatic: count.optional().describe('Automatic changes since then, included or not.'),
  counts,
  objects: z.array(changedObject).describe('One page.'),
  total: count.describe('Objects on all pages.'),
})

export const undoRequest = z.strictObject({ change: number })

export const rollbackRequest = z.strictObject({
  to: z
    .union([count, z.iso.datetime({ offset: true })])
    .describe('A time, or the number of the last change that stays.'),
  withBans: z.boolean().optional().describe('Also takes back the bans of programs.'),
  newest: count.optional().describe('As in the preview. A later change refuses the rollback.'),
})

export const reverted = z.strictObject({
  change: number.optional().describe('The new change. Missing: a preview, or nothing to do.'),
  ...difference.pick({ counts: true, objects: true, total: true }).shape,
  left: z.array(z.string()).describe('What stays as it is, and why; one sentence each.'),
  newest: count.describe('The last change before this one that is not automatic.'),
  findings: z.array(finding).optional().describe('With `guards`: what they have found.'),
})

export type Author = Json<typeof author>
/** Who has asked for a change, and why. */
export type Origin = Json<typeof origin>
export type Change = Json<typeof change>
export type ChangeList = Json<typeof changeList>
export type ChangedObject = Json<typeof changedObject>
export type KindCounts = Json<typeof counts>
export type Difference = Json<typeof difference>
export type UndoRequest = Json<typeof undoRequest>
export type RollbackRequest = Json<typeof rollbackRequest>
export type Reverted = Json<typeof reverted>

export const BY_THE_CLUSTER: Origin = { author: { kind: 'cluster', name: '' } }
