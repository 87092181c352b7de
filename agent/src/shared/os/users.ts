/** The users of this host: those in `/etc/passwd`, and those of LDAP and the like, which `getent` knows. */
import { execFile } from 'node:child_process'
import { readFile } from 'node:fs/promises'
import { promisify } from 'node:util'

export interface User {
  readonly uid: number
  /** the number, if the user has no name */
  readonly name: string
  /** an account for a person, as opposed to one for a service */
  readonly canLogIn: boolean
}

const GETENT_MS = 3_000
/** Unless `/etc/login.defs` says otherwise. */
const UID_MIN = 1000
/** `nobody`, also as systems with 32 bits for NFS have it. It has a shell on some. */
const NOBODY = new Set([65534, 4294967294])
const NO_SHELL = /\/(?:nologin|false|true|null|git-shell)$/

/** Null if there is no such user. @param key a name or a user id */
export async function findUser(key: string): Promise<User | null> {
  const [passwd, settings] = await Promise.all([textOf('/etc/passwd'), textOf('/etc/login.defs')])
  return parseUser(passwd, key, settings) ?? parseUser(await getent(key), key, settings)
}

/** @param passwd lines as in passwd(5) @param settings text of login.defs(5) */
export function parseUser(passwd: string, key: string, settings: string): User | null {
  const rows = passwd.split('\n').map(line => line.split(':'))
  const row = rows.find(fields => fields.length === 7 && fields[/^\d+$/.test(key) ? 2 : 0] === key)
  const [name = '', , id = '', , , , shell = ''] = row ?? []
  if (!/^\d+$/.test(id)) return null
  const uid = Number(id)
  const uidMin = Number(/^\s*UID_MIN\s+(\d+)/m.exec(settings)?.[1] ?? UID_MIN)
  return { uid, name, canLogIn: uid >= uidMin && !NOBODY.has(uid) && !NO_SHELL.test(shell) }
}

function textOf(file: string): Promise<string> {
  return readFile(file, 'utf8').catch(() => '')
}

async function getent(key: string): Promise<string> {
  try {
    const options = { timeout: GETENT_MS }
    return (await promisify(execFile)('getent', ['passwd', key], options)).stdout
  } catch {
    return ''
  }
}
