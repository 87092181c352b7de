/**
 * Renders the `zone` line of the sites' `upstream` blocks. Through that shared memory zone, all
 * nginx workers share the round-robin position, the failures and the connection counts. All HTTP
 * sites use one zone, and all TCP and UDP sites use another. A large zone is cheap, because only
 * its used pages take memory.
 *
 * Each `upstream` block is first rendered with the smallest zone size. Once all blocks are known,
 * `zoneResizer` replaces that size with one that holds the backends of all blocks.
 */
import {
  type Directive,
  directive,
  type Statement,
  type Statements,
} from '../../compiler/output/directives.ts'
import { verbatim } from '../../compiler/output/values.ts'

/** The size of a zone is a multiple of this. */
const STEP_MB = 32
/**
 * How many backends are planned for each megabyte of the zone. A `server` line takes up to 1 kB, so
 * they fill at most half of the zone. The other half is left for TLS sessions.
 */
const SERVER_LINES_PER_MB = 512

export interface BackendZone {
  readonly name: string
  /** The line with the smallest size. It must be the first line of each block that uses the zone. */
  readonly line: Directive
}

export const HTTP_ZONE = backendZone('raft_backends')
export const STREAM_ZONE = backendZone('raft_stream_backends')

/**
 * Returns a function that replaces the `zone` line of `upstream` blocks. The new size is large
 * enough for all blocks in `all`. The caller must apply the function to every block, because nginx
 * refuses two sizes for one zone.
 */
export function zoneResizer(
  zone: BackendZone,
  all: Statements,
): (statements: Statements) => Statements {
  const usesZone = (statement: Statement): statement is Directive & { block: Statements } =>
    statement.type === 'directive' && statement.block?.[0] === zone.line

  const lines = all.filter(usesZone).flatMap(upstream => upstream.block)
  const servers = lines.filter(line => line.type === 'directive' && line.name === 'server')
  const steps = Math.ceil(servers.length / SERVER_LINES_PER_MB / STEP_MB)
  if (steps <= 1) return statements => statements

  const larger = zoneLine(zone.name, steps * STEP_MB)
  return statements =>
    statements.map(statement =>
      usesZone(statement)
        ? { ...statement, block: [larger, ...statement.block.slice(1)] }
        : statement,
    )
}

function backendZone(name: string): BackendZone {
  return { name, line: zoneLine(name, STEP_MB) }
}

function zoneLine(name: string, megabytes: number): Directive {
  return directive('zone', verbatim(name), verbatim(`${megabytes}m`))
}
