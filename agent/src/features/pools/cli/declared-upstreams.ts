/**
 * The output of `raft-nginx pool upstreams`. Compiled rules contain such blocks themselves, so the
 * file is no longer needed.
 */
import {
  block,
  comment,
  directive,
  entry,
  map,
  VOLATILE,
} from '../../../compiler/output/directives.ts'
import { print } from '../../../compiler/output/print.ts'
import { KEEPALIVE } from '../../../compiler/output/upstreams.ts'
import { verbatim } from '../../../compiler/output/values.ts'

/** Returns the configuration that makes nginx keep its connections to these backends alive. */
export function declaredUpstreams(addresses: readonly string[]): string {
  const nameOf = (at: number) => verbatim(`raft_server_${at}`)
  const statements = [
    comment(
      'From "raft-nginx pool upstreams", for the http level. Pools may change without this file.',
    ),
    ...addresses.map((address, at) =>
      block('upstream', [nameOf(at)], [directive('server', verbatim(address)), ...KEEPALIVE]),
    ),
    map('$raft_pool_addr', 'raft_declared', [
      VOLATILE,
      ...addresses.map((address, at) => entry(address, nameOf(at))),
    ]),
  ]
  return print(statements).trimEnd()
}
