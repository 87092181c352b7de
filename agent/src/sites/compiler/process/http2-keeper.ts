/** Knows how this host's nginx turns on HTTP/2 and whether it has HTTP/3. Keeps the file of nginx/http2-file.ts only while nginx can read it. */
import { existsSync, renameSync, rmSync, statSync } from 'node:fs'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { HTTP2_TEXT, http2FileIn, type Protocols, protocolsOf } from '../../../nginx/http2-file.ts'
import { writeDurable } from '../../../nginx/linked-directories.ts'
import type { LinkPaths } from '../../../nginx/mirrored-test.ts'

interface Seen {
  readonly master: number | null
  /** when the binary has last changed */
  readonly changedAt: number | null
  readonly protocols: Protocols
}

export class Http2Keeper {
  readonly file: string
  readonly #binary: string
  #seen: Seen | null = null

  constructor({ binary, workDirectory }: LinkPaths) {
    this.#binary = binary
    this.file = http2FileIn(workDirectory)
  }

  /** @param master process id; null: nginx does not run */
  look(master: number | null): Protocols {
    const changedAt = parsedOrNull(() => statSync(this.#binary).ctimeMs)
    const last = this.#seen?.master === master ? this.#seen : null
    // A master that is older than the binary would refuse the directive.
    const isKnown =
      last?.changedAt === changedAt || (master !== null && last?.protocols.http2 === 'socket')
    const protocols = last !== null && isKnown ? last.protocols : protocolsOf(this.#binary)
    this.#seen = { master, changedAt, protocols }
    if (protocols.http2 !== 'server') rmSync(this.file, { force: true })
    else if (!existsSync(this.file)) {
      writeDurable(this.#staged(), HTTP2_TEXT, 0o600)
      renameSync(this.#staged(), this.file)
    }
    return protocols
  }

  /** Not matched by the pattern with which sites include the file. */
  #staged(): string {
    return this.file.replace(/\.conf$/, '.new')
  }
}
