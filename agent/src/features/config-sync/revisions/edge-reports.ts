/** What the nginx of each edge runs. These reports only inform: no push is undone because of one. */
import { z } from 'zod'
import { folded } from '../../../platform/gather/fold.ts'
import type { Tree } from '../../../platform/gather/tree.ts'
import { type EdgesState, edgeState } from '../api-types.ts'
import { CONFIG_SYNC_STATES, type ConfigSyncStatus } from '../status.ts'

const GATHER_MS = 2_000
const ERROR_CHARS_MAX = 400

export type EdgesReport = Omit<EdgesState, 'revision'>

/** Checks what an edge says, and shortens it: 1,000 edges may each have another error. */
export function edgeStateOf(json: unknown): z.infer<typeof edgeState> {
  const { state, index, tried, error, runsCanaries = false } = json as ConfigSyncStatus
  const short = error?.replace(/\p{Cc}+/gu, '; ').slice(0, ERROR_CHARS_MAX) ?? null
  const report = { state: z.enum(CONFIG_SYNC_STATES).parse(state), index, tried, runsCanaries }
  return edgeState.parse({ ...report, error: short })
}

/** Call it on every host. @returns asks all edges; those with the same report are one entry */
export function edgeReports(
  tree: Tree,
  self: string,
  own: () => ConfigSyncStatus,
): () => Promise<EdgesReport[]> {
  const gather = tree.topic(
    folded(self, {
      name: 'config-sync',
      question: () => null,
      value: edgeStateOf,
      own: () => edgeStateOf(own()),
    }),
  )
  return async () => {
    if (!tree.hasEdges()) return []
    const { value, silent } = await gather(null, GATHER_MS)
    const answers = (value ?? []).map(each => ({ ...each.value, nodes: each.names }))
    const off = { state: 'silent', index: null, tried: null, error: null, runsCanaries: false }
    return silent.length > 0 ? [...answers, { ...off, nodes: silent }] : answers
  }
}
