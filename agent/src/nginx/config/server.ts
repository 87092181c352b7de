/** A `server` block of `http {}`. */
import { type Listen, listensOf } from './listen.ts'
import { type Location, locationsOf } from './location.ts'
import { namesOf, primaryName, type ServerName } from './server-name.ts'
import type { Directive } from './syntax.ts'

export interface Server extends Directive {
  readonly listens: readonly Listen[]
  readonly names: readonly ServerName[]
  /** the value of `$server_name` */
  readonly primaryName: string
  /** The values that `$server_port` can have. It is empty on a unix socket. */
  readonly ports: readonly string[]
  /** those directly inside it */
  readonly locations: readonly Location[]
}

export function parseServer(directive: Directive): Server {
  const listens = listensOf(directive)
  const names = namesOf(directive)
  const ports = listens.map(({ transport, port }) => (transport === 'unix' ? '' : `${port}`))
  return {
    ...directive,
    listens,
    names,
    primaryName: primaryName(names[0]?.text),
    ports: [...new Set(ports)],
    locations: locationsOf(directive),
  }
}

/** The values that `$server_name:$server_port` can have. Generated maps tell servers apart by them. */
export function serverKeys({ primaryName, ports }: Server): string[] {
  return ports.map(port => `${primaryName}:${port}`)
}
