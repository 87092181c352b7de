/** The users of this host who connect to the agent's port, and which of them root has named as operators. */
import type { Socket } from 'node:net'
import { parsedOrNull } from '../../shared/lib/parsed-or-null.ts'
import { isDevAgent } from '../../shared/os/dev-agent.ts'
import { namesIn, readOperatorsText } from '../../shared/os/operators-file.ts'
import { TcpOwners } from '../../shared/os/tcp-owner.ts'
import { findUser, type User } from '../../shared/os/users.ts'
import { RefusedUsers } from './refused-users.ts'

/** `untold`: this system does not say who owns a connection. */
export type HostUser = User | 'untold'

/** Stands for the processes of all deployed modules. They run as the agent's user, but have only the rights of a service. */
export const MODULE_USER: User = { uid: -1, name: 'a deployed module', canLogIn: false }

/** A flood of connections must not start as many processes of `getent`. */
const REMEMBERED_MS = 5_000

export class HostUsers {
  readonly refused = new RefusedUsers()
  readonly #file: string | null
  readonly #owners: Pick<TcpOwners, 'ofOtherEnd'>
  readonly #find: typeof findUser
  readonly #bySocket = new WeakMap<Socket, HostUser>()
  readonly #byUid = new Map<number, Promise<User | null>>()

  /** @param file see `os/operators-file.ts`; null: nobody is named */
  constructor(
    file: string | null,
    owners: Pick<TcpOwners, 'ofOtherEnd'> = new TcpOwners(),
    find: typeof findUser = findUser,
  ) {
    this.#file = file
    this.#owners = owners
    this.#find = find
  }

  /** Null until `identify` has succeeded. */
  of(socket: Socket): HostUser | null {
    return this.#bySocket.get(socket) ?? null
  }

  /** Records a user whom another process has identified. */
  assume(socket: Socket, user: HostUser): void {
    this.#bySocket.set(socket, user)
  }

  /** Finds out who has opened a connection from this host. Never rejects. */
  async identify(socket: Socket): Promise<void> {
    const owner = await this.#owners.ofOtherEnd(socket)
    // On macOS, `dev` could deploy nothing otherwise. Other users gain no right: they could make the first admin's token anyway.
    const uid = owner === 'untold' && isDevAgent() ? (process.geteuid?.() ?? owner) : owner
    if (uid === 'module') this.#bySocket.set(socket, MODULE_USER)
    else if (uid !== null)
      this.#bySocket.set(socket, uid === 'untold' ? uid : await this.#user(uid))
  }

  /** The agent's own user has its data and keys anyway. The file is read each time, so that a change is active at once. */
  isOperator({ uid, name }: User): boolean {
    if (uid === MODULE_USER.uid) return false
    if (uid === 0 || uid === process.geteuid?.()) return true
    const file = this.#file
    const names = namesIn((file && parsedOrNull(() => readOperatorsText(file))) ?? '')
    return names.includes(name) || names.includes(String(uid))
  }

  async #user(uid: number): Promise<User> {
    if (!this.#byUid.has(uid)) {
      this.#byUid.set(uid, this.#find(String(uid)))
      setTimeout(() => this.#byUid.delete(uid), REMEMBERED_MS).unref()
    }
    return (await this.#byUid.get(uid)) ?? { uid, name: String(uid), canLogIn: false }
  }
}
