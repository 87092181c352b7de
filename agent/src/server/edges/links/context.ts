import type { Duplex } from 'node:stream'
import type { Admissions } from './admissions.ts'
import type { Connection, ConnectionOptions } from './connection.ts'
import type { Handshakes } from './handshakes.ts'
import type { LinksOptions } from './link-api.ts'

/** What the parts of one host's links share. */
export interface Context extends LinksOptions {
  readonly isEdge: boolean
  readonly handshakes: Handshakes
  readonly admissions: Admissions
  /** Makes a connection that ends when the host stops. */
  connect(socket: Duplex, options: Pick<ConnectionOptions, 'peer' | 'side' | 'limits'>): Connection
}
