/**
 * Lets nginx start before the host has the address of the store's server, which a VPN or DHCP may bring late. nginx cannot
 * bind to such an address, and would not serve any site. But if another server has the same port on all addresses, nginx
 * binds only to that, and tells the two apart for each connection. So nginx's unit adds such a server for as long as that
 * nginx runs, if the address is missing at its start. The added server closes its connections without a response.
 */

import { isIPv6 } from 'node:net'
import { parseHostPort } from '../lib/os/sockets.ts'
import type { InstallationPaths } from '../platform/settings/installation-paths.ts'
import { needsAddress } from './own-server.ts'

export interface LateAddress {
  /** exists only while the further server is needed */
  readonly file: string
  /** for `sh -c`; it has none of the characters that a unit would interpret */
  readonly script: string
}

/** @param listen `address:port` or `off` @returns null if every host has that address */
export function lateAddressOf({ run }: InstallationPaths, listen: string): LateAddress | null {
  const address = parseHostPort(listen)
  if (address === null || !needsAddress(listen)) return null
  const { host, port } = address
  const name = isIPv6(host) ? digitsOf(host) : host
  // Not in the directory of the sockets: the agent may write there, and root reads this file.
  const file = `${run}-listen-${name}-${port}.conf`
  // The flag 0x40 marks an address that cannot be used yet.
  const isThere = isIPv6(host)
    ? `grep -qE '^${name}( [0-9a-f]+){3} [0-389ab]' /proc/net/if_inet6`
    : `grep -A2 -xE '.*-- ${host.replaceAll('.', '[.]')}' /proc/net/fib_trie | grep -q '32 host LOCAL'`
  const server = `server { listen ${isIPv6(host) ? '[::]:' : ''}${port}; return 444; }`
  return { file, script: `if ${isThere}; then rm -f ${file}; else echo '${server}' >${file}; fi` }
}

/** All 32 hexadecimal digits, as the kernel lists them. */
function digitsOf(ipv6: string): string {
  const short = new URL(`http://[${ipv6}]`).hostname.slice(1, -1)
  const [head = '', tail = ''] = short.split('::').map(part =>
    part
      .split(':')
      .map(group => group.padStart(4, '0'))
      .join(''),
  )
  return head.padEnd(32 - tail.length, '0') + tail
}
