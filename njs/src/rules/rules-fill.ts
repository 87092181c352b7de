/** Receives the compiled rules from the agent of this host: see agent/src/features/rules/filler.ts. */

import type { RulesRequest, RulesResponse } from '../../../agent/src/platform/njs-types.ts'
import { answerAgent } from './memory.ts'

type BulkKind = readonly [kind: string, leavesFree: number]

/** The build takes them from the kinds of rules. */
declare const BULK_KINDS: readonly BulkKind[]

const WATERMARK = '#mark'
/** Always left free, so that the watermark can be written. */
const RESERVE_BYTES = 32 * 1024
const ALL_NAMES = 100_000_000

function apply(r: NginxHTTPRequest): void {
  const request = JSON.parse(r.requestText as string) as RulesRequest
  const dict = ngx.shared.raft_rules as NgxSharedDict<string>
  let names: string[] = []
  if (request.list) names = dict.keys(ALL_NAMES).filter(name => name !== WATERMARK)
  else if (request.from === (dict.get(WATERMARK) ?? '')) names = write(dict, request)
  const isCompiled = Boolean(r.variables.raft_built)
  answerAgent(r, { mark: dict.get(WATERMARK) ?? '', names, isCompiled } satisfies RulesResponse)
}

/** Returns the names of the rows for which there is no room. */
function write(dict: NgxSharedDict<string>, request: RulesRequest): string[] {
  const withoutRoom: string[] = []
  request.rows?.forEach(row => {
    const text = row[1]
    if (text === undefined) dict.delete(row[0])
    else if (!store(dict, row[0], text)) withoutRoom.push(row[0])
  })
  dict.set(WATERMARK, request.to ?? '')
  return withoutRoom
}

/** Bulk kinds may not fill the zone, so that urgent rules still fit. Their head rows may. */
function reserveOf(name: string, capacity: number): number {
  for (let at = 0; at < BULK_KINDS.length; at++) {
    const bulk = BULK_KINDS[at] as BulkKind
    if (name.startsWith(bulk[0]) && name !== bulk[0]) return capacity * bulk[1]
  }
  return RESERVE_BYTES
}

function store(dict: NgxSharedDict<string>, name: string, text: string): boolean {
  const old = dict.get(name)
  if (old === text) return true
  const grows = old === undefined || text.length > old.length
  if (grows && dict.freeSpace() - text.length < reserveOf(name, dict.capacity)) return false
  try {
    dict.set(name, text)
    return true
  } catch {
    return false
  }
}

export default { apply }
