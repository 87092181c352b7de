/**
 * nginx sends each request for a state machine to one path, once. That path leads to whoever can serve it:
 *
 *     agent.sock.site                        the agent's socket
 *     agent.sock.site ──► agent.sock.guest   a link to the relay's, while the agent is stopping, down or starting
 *
 * So the relay never gets a request of which the agent has seen a byte, and sites need no second location. A `backup` server
 * would double commands, because nginx repeats a GET or PUT after an error. Both changes of an orderly restart are a
 * rename, so nginx always finds a listener.
 */
import { lstatSync, renameSync, rmSync, symlinkSync } from 'node:fs'
import { connect } from 'node:net'
import { basename } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { clearSocketPath, hasListener, visitorSocketPath } from './sockets.ts'

const CHECK_MS = { whileLinked: 250, afterEnd: 5 }

export class VisitorSocket {
  /** Where nginx connects. */
  readonly path: string
  /** Where the relay listens. */
  readonly ofRelay: string
  /** Where the agent begins to listen, and prepares the link. */
  readonly next: string

  /** @param socket the setting `server.socket` */
  constructor(socket: string) {
    this.path = visitorSocketPath(socket)
    this.ofRelay = `${socket}.guest`
    this.next = `${socket}.next`
  }

  /** When the path became a link to the relay, as `Date.now()`. Null if it is none. */
  get linkedAt(): number | null {
    const stats = lstatSync(this.path, { throwIfNoEntry: false })
    return stats?.isSymbolicLink() ? stats.mtimeMs : null
  }

  async isRelayed(): Promise<boolean> {
    return this.linkedAt !== null && this.#hasRelay()
  }

  /** For an agent that listens on `next`. @throws if another agent has the path */
  async take(): Promise<void> {
    if (this.linkedAt === null) await clearSocketPath(this.path)
    renameSync(this.next, this.path)
  }

  /** For the agent that has the path. Without a relay, nginx can no longer connect. */
  async handOver(): Promise<void> {
    if (await this.#hasRelay()) {
      symlinkSync(basename(this.ofRelay), this.next)
      renameSync(this.next, this.path)
    } else rmSync(this.path, { force: true })
  }

  /** For the relay: links the path whenever no agent listens there, as after a crash. */
  async standIn(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      if (this.linkedAt === null) await this.#linkAfterAgent(signal)
      else await pause(CHECK_MS.whileLinked)
    }
  }

  /** A relay that stops leaves no link to its closed socket. */
  removeLink(): void {
    if (this.linkedAt !== null) rmSync(this.path, { force: true })
  }

  async #linkAfterAgent(signal: AbortSignal): Promise<void> {
    // The kernel closes this connection when the agent ends, so an idle relay need not poll.
    const connection = connect(this.path).resume().unref()
    await new Promise(resolve => connection.on('error', resolve).on('close', resolve))
    await pause(CHECK_MS.afterEnd)
    try {
      if (signal.aborted || this.linkedAt !== null) return
      await clearSocketPath(this.path)
      symlinkSync(basename(this.ofRelay), this.path)
    } catch {
      // An agent has the path.
      await pause(CHECK_MS.whileLinked)
    }
  }

  #hasRelay(): Promise<boolean> {
    return hasListener(this.ofRelay).catch(() => false)
  }
}
