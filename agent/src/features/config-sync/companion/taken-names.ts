/**
 * Finds servers of a release that claim a name of this host's own sites. nginx only warns of that, and gives the name to
 * the server that it has read first.
 */

import { HostNginx } from '../../../nginx/config/host-nginx.ts'
import { ANY_IPV4, ANY_IPV6, type Listen, socketKey } from '../../../nginx/config/listen.ts'
import type { Server } from '../../../nginx/config/server.ts'
import { expandName, isRegexName, matchesHost } from '../../../nginx/config/server-name.ts'

/** Every message contains this text, by which `push` recognizes the cause. */
export const TAKEN_NAME = "is a name of this host's own site"
const PERMISSION = /#[ \t]*raft-nginx:[ \t]*takes[ \t]+(.+)/g

/**
 * @param output of `nginx -T`
 * @param directory of the release
 * @returns a message for each name
 */
export function takenNames(output: string, directory: string): string[] {
  const { servers, files } = new HostNginx(output)
  const isPushed = ({ file }: Server) => file.startsWith(`${directory}/`)
  const own = servers.filter(server => !isPushed(server))
  const messages = servers.filter(isPushed).flatMap(server => {
    const { file, listens } = server
    const allowed = [...(files.get(file) ?? '').matchAll(PERMISSION)].flatMap(([, list = '']) =>
      list.toLowerCase().split(/[\s,;]+/),
    )
    const rivals = own.filter(site => site.listens.some(a => listens.some(b => overlap(a, b))))
    return hostNames(server).flatMap(name => {
      const site = rivals.find(rival => hostNames(rival).some(ownName => takes(name, ownName)))
      if (site === undefined || allowed.includes(name.toLowerCase())) return []
      return `${file}: ${name} ${TAKEN_NAME} in ${site.file}. If that is intended, add the line "# raft-nginx: takes ${name}" to the pushed file`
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

/** nginx prefers an exact name to a wildcard, a longer wildcard to a shorter one, and both to a regular expression. */
function takes(pushed: string, own: string): boolean {
  if (isRegexName(pushed)) return pushed === own
  return expandName(pushed).some(name => matchesHost(own, name))
}
