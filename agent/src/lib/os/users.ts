/** The users of this host: those in `/etc/passwd`, and those of LDAP and the like, which `getent` knows. */
import { execFile } from 'node:child_process'
import { readFile } from 'node:fs/promises'
import { promisify } from 'node:util'

export interface User {
  readonly uid: number
  /** the number, if the user has no name */
  readonly name: string
}

const GETENT_MS = 3_000

/** Null if there is no such user. @param key a name or a user id */
export async function findUser(key: string): Promise<User | null> {
  const passwd = await readFile('/etc/passwd', 'utf8').catch(() => '')
  const local = parseUser(passwd, key)
  if (local !== null) return local
  const getent = promisify(execFile)('getent', ['passwd', key], { timeout: GETENT_MS })
  return parseUser((await getent.catch(() => null))?.stdout ?? '', key)
}

/** @param passwd lines as in passwd(5) */
export function parseUser(passwd: string, key: string): User | null {
  const rows = passwd.split('\n').map(line => line.split(':'))
  const row = rows.find(fields => fields.length === 7 && fields[/^\d+$/.test(key) ? 2 : 0] === key)
  const [name = '', , id = ''] = row ?? []
  return /^\d+$/.test(id) ? { uid: Number(id), name } : null
}
