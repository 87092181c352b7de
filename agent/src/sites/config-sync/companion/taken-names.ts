/**
 * Protects a host's own `server` blocks from config sync: it finds pushed `server` blocks whose `server_name` is
 * already used on the same port by one of the host's own blocks. nginx itself only prints a warning, and uses whichever
 * block it read first. Config sync rejects such a push, unless the pushed file has a line like `# raft-nginx: takes
 * shop.example`.
 */

import { HostNginx } from '../../../nginx/config/host-nginx.ts'
import { ANY_IPV4, ANY_IPV6, type Listen, socketKey } from '../../../nginx/config/listen.ts'
import type { Server } from '../../../nginx/config/server.ts'
import { expandName, isRegexName, matchesHost } from '../../../nginx/config/server-name.ts'

/**
 * Every message of `findTakenNames` contains this text. `config-sync push` searches the gateways'
 * errors for it.
 */
export const TAKEN_NAME_MESSAGE = "is a name of this host's own site"
const TAKES_COMMENT = /#[ \t]*raft-nginx:[ \t]*takes[ \t]+(.+)/g

/**
 * Returns an error message for each name that a pushed `server` block would take over from one of the host's own
 * blocks.
 * @param output the output of `nginx -T`
 * @param directory the directory that holds the pushed files
 */
export function findTakenNames(output: string, directory: string): string[] {
  const { servers, files } = new HostNginx(output)
  const isPushed = ({ file }: Server) => file.startsWith(`${directory}/`)
  const ownServers = servers.filter(server => !isPushed(server))

  const messages = servers.filter(isPushed).flatMap(server => {
    const { file, listens } = server
    const allowed = [...(files.get(file) ?? '').matchAll(TAKES_COMMENT)].flatMap(([, list = '']) =>
      list.toLowerCase().split(/[\s,;]+/),
    )
    const onSameSocket = ownServers.filter(ownServer =>
      ownServer.listens.some(a => listens.some(b => overlap(a, b))),
    )

    return hostNames(server).flatMap(name => {
      const ownServer = onSameSocket.find(candidate =>
        hostNames(candidate).some(ownName => takesRequestsFrom(name, ownName)),
      )
      if (ownServer === undefined || allowed.includes(name.toLowerCase())) return []
      return `${file}: ${name} ${TAKEN_NAME_MESSAGE} in ${ownServer.file}. If that is intended, add the line "# raft-nginx: takes ${name}" to the pushed file`
    })
  })
  return [...new Set(messages)]
}

/** Returns the server's names, except the placeholders that match no request. */
function hostNames({ names }: Server): string[] {
  return names.map(({ text }) => text).filter(name => name !== '' && name !== '_')
}

/**
 * Whether two listeners may accept the same connection. A wildcard address also counts for the
 * other IP version.
 */
function overlap(one: Listen, other: Listen): boolean {
  if (one.transport === 'unix' || other.transport === 'unix')
    return socketKey(one) === socketKey(other)
  const hasWildcard = [one, other].some(
    ({ address }) => address === ANY_IPV4 || address === ANY_IPV6,
  )
  return one.port === other.port && (hasWildcard || one.address === other.address)
}

/**
 * Tells whether a pushed server name would take requests from one of the host's own server names.
 * For example, a pushed `shop.example.com` takes requests from an own `*.example.com`, because
 * nginx prefers the more specific name. A pushed regular expression conflicts only with an equal
 * one.
 */
function takesRequestsFrom(pushed: string, own: string): boolean {
  if (isRegexName(pushed)) return pushed === own
  return expandName(pushed).some(name => matchesHost(own, name))
}
