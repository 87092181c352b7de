/** Compares the keys of open connections with the `Directory`, when they open and after each change. */

import type { Duplex } from 'node:stream'
import type { Cancel } from '../../../lib/os/clock.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import type { Connection, ConnectionOptions } from './connection.ts'
import type { Handshakes } from './handshakes.ts'
import type { CloseReason, LinksOptions, TreeHost } from './link-api.ts'

/** `parent`: a voter or an edge. */
type Role = 'edge' | 'voter' | 'parent'

export interface Claim {
  readonly role: Role
  readonly name: string
  readonly key: string
}

const RECHECK_MS = 100

export class Admissions {
  readonly #options: LinksOptions
  /** With whether the directory has had the key. An edge that catches up may not know its parent yet. */
  readonly #watched = new Map<Connection, { readonly claim: Claim; wasKnown: boolean }>()
  #stopWatching: Cancel | null = null
  #cancelRecheck: Cancel = () => {}

  constructor(options: LinksOptions) {
    this.#options = options
  }

  knows(claim: Claim): boolean {
    return parsedOrNull(() => this.#find(claim)) !== null
  }

  /** The host that has this name and key, or why the connection is refused. */
  check(claim: Claim): TreeHost | CloseReason {
    const { name: self, logger } = this.#options
    const found = parsedOrNull(() => ({ host: this.#find(claim) }))
    if (found === null)
      return { code: 'busy', message: `${self} cannot read the list of edges now` }
    if (found.host !== null) return found.host
    const message =
      claim.role === 'edge'
        ? `${self} knows no edge ${claim.name} with this key: it was removed, or has joined only just now. If it was removed, join it again`
        : `${self} knows no voter ${claim.name} with this key`
    logger.warn({ host: claim.name }, `refused a connection: ${message}`)
    return { code: 'unknown', message }
  }

  /** Closes the connection when the directory loses this key. */
  watch(connection: Connection, claim: Claim): void {
    this.#watched.set(connection, { claim, wasKnown: this.knows(claim) })
    this.#stopWatching ??= this.#options.directory.onChange(() => this.#recheck())
    void connection.gone.then(() => {
      this.#watched.delete(connection)
      if (this.#watched.size > 0) return
      this.#stopWatching?.()
      this.#stopWatching = null
      this.#cancelRecheck()
    })
  }

  #find({ role, name, key }: Claim): TreeHost | null {
    const { directory } = this.#options
    const voter = role === 'edge' ? null : directory.voters().find(each => each.name === name)
    const host = voter ?? (role === 'voter' ? null : directory.edge(name))
    return host?.key === key ? host : null
  }

  #recheck(): void {
    this.#cancelRecheck()
    try {
      for (const [connection, watched] of [...this.#watched]) {
        if (this.#find(watched.claim) !== null) watched.wasKnown = true
        else if (watched.wasKnown) connection.close(removalOf(watched.claim))
      }
    } catch {
      // A snapshot is replacing the state machine.
      this.#cancelRecheck = this.#options.clock.after(RECHECK_MS, () => this.#recheck())
    }
  }
}

function removalOf({ role, name }: Claim): CloseReason {
  return role === 'edge'
    ? { code: 'removed', message: `${name} was removed from the cluster` }
    : { code: 'unknown', message: `${name} has left the tree, or has another key now` }
}

/** What the parts of one host's links share. */
export interface Context extends LinksOptions {
  readonly isEdge: boolean
  readonly handshakes: Handshakes
  readonly admissions: Admissions
  /** Makes a connection that ends when the host stops. */
  connect(socket: Duplex, options: Pick<ConnectionOptions, 'peer' | 'side' | 'limits'>): Connection
}
