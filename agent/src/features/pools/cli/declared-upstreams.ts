/** What `raft-nginx pool upstreams` prints. Compiled rules have such blocks of their own, so nobody needs the file any more. */
import { KEEPALIVE } from '../native-servers.ts'

/** Configuration by which nginx keeps its connections to these servers. */
export function declaredUpstreams(addresses: readonly string[]): string {
  return [
    '# From "raft-nginx pool upstreams", for the http level. Pools may change without this file.',
    ...addresses.map(
      (address, at) => `upstream raft_server_${at} { server ${address}; ${KEEPALIVE} }`,
    ),
    'map $raft_pool_addr $raft_declared {',
    '    volatile;',
    ...addresses.map((address, at) => `    ${address} raft_server_${at};`),
    '}',
  ].join('\n')
}
