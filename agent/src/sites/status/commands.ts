/**
 * This folder's entry point for the command line. It has no command of its own: `raft-nginx status`
 * uses these exports to show problems and edges.
 */
export { edgeDetailLines, edgeSummaryLines } from './cli/edges-text.ts'
export { EDGES_PATH } from './edge-words.ts'
export type { EdgeDetail, EdgeFleet } from './fleet-types.ts'
export { problemsByTrouble } from './outliers.ts'
