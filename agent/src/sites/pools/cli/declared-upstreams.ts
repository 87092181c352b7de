/**
 * Builds the output of `raft-nginx pool upstreams`: an `upstream` block with keepalive for each
 * backend, and a `map` from the backend's address to the name of its block. It is for an nginx
 * without a compiler, since the compiler writes such blocks itself.
 */
import {
  block,
  comment,
  directive,
  entry,
  map,
  VOLATILE,
} from '../../compiler/output/directives.ts'
import { print } from '../../compiler/output/print.ts'
import { KEEPALIVE } from '../../compiler/output/upstreams.ts'
import { verbatim } from '../../compiler/output/values.ts'

/** Returns the configuration that makes nginx keep its connections to these backends alive. */
export function declaredUpstreams(addresses: readonly string[]): string {
  // `verbatim` marks a text that is written into nginx's configuration as it is.
  const nameOf = (index: number) => verbatim(`raft_server_${index}`)
  const statements = [
    comment(
      'From "raft-nginx pool upstreams", for the http level. Pools may change without this file.',
    ),
    ...addresses.map((address, index) =>
      block('upstream', [nameOf(index)], [directive('server', verbatim(address)), ...KEEPALIVE]),
    ),
    // `$raft_pool_addr` is the address of the request's backend, and `$raft_declared` becomes the
    // name of that backend's block.
    map('$raft_pool_addr', 'raft_declared', [
      VOLATILE,
      ...addresses.map((address, index) => entry(address, nameOf(index))),
    ]),
  ]
  return print(statements).trimEnd()
}
