/**
 * Finds servers of a release that claim a name of this host's own sites. nginx only warns of that, and gives the name to
 * the server that it has read first.
 */

import { filesOfDump, readDump } from '../../../lib/nginx-dump.ts'
import { named } from '../../../lib/nginx-syntax.ts'

/** Part of each message, by which `push` recognizes the cause. */
export const TAKEN_NAME = "is a name of this host's own site"
const PERMISSION = /#[ \t]*raft-nginx:[ \t]*takes[ \t]+(.+)/g

interface Server {
  readonly file: string
  readonly names: readonly string[]
  readonly listens: readonly string[]
}

/**
 * @param output of `nginx -T`
 * @param directory of the release
 * @returns a message for each name
 */
export function takenNames(output: string, directory: string): string[] {
  const dump = filesOfDump(output)
  const servers = serversOf(output)
  const isPushed = ({ file }: Server) => file.startsWith(`${directory}/`)
  const own = servers.filter(server => !isPushed(server))
  const messages = servers.filter(isPushed).flatMap(({ file, names, listens }) => {
    const allowed = [...(dump.get(file) ?? '').matchAll(PERMISSION)].flatMap(([, list = '']) =>
      list.toLowerCase().split(/[\s,;]+/),
    )
    const rivals = own.filter(site => site.listens.some(a => listens.some(b => overlap(a, b))))
    return names.flatMap(name => {
      const site = rivals.find(rival => rival.names.some(ownName => takes(name, ownName)))
      if (site === undefined || allowed.includes(name)) return []
      return `${file}: ${name} ${TAKEN_NAME} in ${site.file}. If that is meant, add the line "# raft-nginx: takes ${name}" to the pushed file`
    })
  })
  return [...new Set(messages)]
}

function serversOf(output: string): Server[] {
  return readDump(output)
    .filter(({ name }) => name === 'http')
    .flatMap(({ block }) => block ?? [])
    .filter(({ name }) => name === 'server')
    .map(({ block: directives, file }) => {
      const names = named(directives, 'server_name').flatMap(({ args }) => args)
      const listens = named(directives, 'listen').map(({ args }) => args[0] ?? '')
      return {
        file,
        names: names.map(name => name.toLowerCase()).filter(name => name !== '' && name !== '_'),
        listens: listens.length === 0 ? ['80'] : listens,
      }
    })
}

/** Whether two `listen` directives may get the same connection. */
function overlap(one: string, other: string): boolean {
  if (one.startsWith('unix:') || other.startsWith('unix:')) return one === other
  const [a, b] = [addressOf(one), addressOf(other)]
  return a.port === b.port && (a.host === b.host || a.host === '' || b.host === '')
}

/** An empty host stands for all addresses. */
function addressOf(listen: string): { readonly host: string; readonly port: string } {
  const [, host = '', port = '80'] = /^(?:(.*):)?(\d+)$/.exec(listen) ?? ['', listen]
  return {
    host: host.replace(/^(?:\*|0\.0\.0\.0|\[::\])$/, '').replace(/^localhost$/, '127.0.0.1'),
    port,
  }
}

/** nginx prefers an exact name to a wildcard, a longer wildcard to a shorter one, and both to a regular expression. */
function takes(pushed: string, own: string): boolean {
  // `.example.org` stands for two names.
  const spelled = (name: string) => (name.startsWith('.') ? [name.slice(1), `*${name}`] : [name])
  return spelled(pushed).some(name => spelled(own).some(pattern => matches(name, pattern)))
}

function matches(name: string, pattern: string): boolean {
  if (name === pattern) return true
  if (name.startsWith('~')) return false
  if (!pattern.startsWith('~')) {
    if (pattern.startsWith('*.')) return name.endsWith(pattern.slice(1))
    return pattern.endsWith('.*') && name.startsWith(pattern.slice(0, -1))
  }
  try {
    return new RegExp(pattern.slice(1).replaceAll('(?p<', '(?<')).test(name)
  } catch {
    // PCRE has syntax that JavaScript lacks.
    return false
  }
}
