/** The rows of a kind are in two places: in the worker's generation, and in nginx's memory. */
import { behindOf, row } from './memory.ts'
import { tableRow } from './table.ts'

/** Gives the text of a row; undefined if there is none. */
export type Rows = (name: string) => string | undefined

/** Whether the kind is dynamic. */
export function isLive(r: NginxHTTPRequest, kind: string): boolean {
  const behind = behindOf(r)
  return behind[0] === '*' || behind.indexOf(kind) >= 0
}

export function rowsOf(r: NginxHTTPRequest, kind: string): Rows {
  return isLive(r, kind) ? row : name => tableRow(r, 'raft_row', name)
}

/** True in an nginx that has neither a generation nor rules in its memory. */
export function knowsNothing(r: NginxHTTPRequest): boolean {
  return !r.variables.raft_built && behindOf(r) !== '' && row('#') === undefined
}
