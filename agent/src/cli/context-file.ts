/** The file with a user's contexts. It holds tokens, so only its owner may read it. */
import { statSync } from 'node:fs'
import { type FileHandle, mkdir, open, realpath, rename, rm } from 'node:fs/promises'
import { dirname, isAbsolute, join } from 'node:path'
import { z } from 'zod'
import { codeOf, decodeText, readPrivately, syncDirectory } from '../lib/os/files.ts'
import { pollUntil } from '../lib/os/wait.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { CommandError, failure } from './command-error.ts'
import type { ProcessIo } from './context.ts'
import { parseFingerprints } from './tls.ts'

/** Stands for no context: the agent on this host. */
export const LOCAL = 'local'
export const CONTEXT_NAME = /^[A-Za-z0-9][\w.-]{0,63}$/
export const TOKEN_TEXT = /^[!-~]+$/
const FILE_BYTES_MAX = 1024 * 1024
const LOCK_WAIT_MS = 3000

/** Strict: with a misspelt `cluster_ca`, a context would trust the public CAs. */
const savedContext = z.strictObject({
  name: z
    .string()
    .regex(CONTEXT_NAME, 'must be 1 to 64 letters, digits, dots, _ and -')
    .refine(name => name !== LOCAL, `"${LOCAL}" stands for this host`),
  endpoints: z.array(z.string()).min(1),
  cluster_ca: z
    .string()
    .refine(text => parseFingerprints(text) !== null, 'must be sha256: and 64 hexadecimal digits')
    .nullish(),
  token: z.string().trim().regex(TOKEN_TEXT, 'must be only the secret').nullish(),
})
const savedContexts = z.strictObject({
  current: z.string().nullish(),
  contexts: z
    .array(savedContext)
    .refine(all => new Set(all.map(({ name }) => name)).size === all.length, 'a name occurs twice'),
})

export type SavedContext = z.infer<typeof savedContext>
export type SavedContexts = z.infer<typeof savedContexts>
type Env = ProcessIo['env']

const NONE: SavedContexts = { contexts: [] }

/** Null: the user has no home directory. A relative XDG_CONFIG_HOME is ignored, as its specification demands. */
export function contextFileOf({ XDG_CONFIG_HOME: folder = '', HOME = '' }: Env): string | null {
  const base = [folder, join(HOME, '.config')].find(isAbsolute)
  return base === undefined ? null : join(base, 'raft-nginx/contexts.json')
}

/** @throws CommandError if the file is invalid, or not private */
export function readContexts(env: Env): SavedContexts {
  const file = contextFileOf(env)
  try {
    return file === null
      ? NONE
      : parse(decodeText(readPrivately(file, { bytesMax: FILE_BYTES_MAX, subject: 'it' })))
  } catch (error) {
    if (['ENOENT', 'ENOTDIR'].includes(codeOf(error) ?? '')) return NONE
    throw failure(`cannot use ${file}: ${messageOf(error)}`)
  }
}

/** Null: there is none. After `sudo -u` or `sudo -E`, HOME may be that of another user, whose choice does not count. */
export function currentContext(env: Env): SavedContext | null {
  const owner = parsedOrNull(() => statSync(contextFileOf(env) ?? '').uid)
  const saved = owner === process.getuid?.() ? readContexts(env) : NONE
  const name = saved.current ?? LOCAL
  return name === LOCAL ? null : findContext(saved, name)
}

function parse(text: string): SavedContexts {
  if (text.trim() === '') return NONE
  let json: unknown
  try {
    json = JSON.parse(text)
  } catch (error) {
    // The message of `JSON.parse` may quote a token.
    const at = /position (\d+)/.exec(messageOf(error))?.[1]
    const line = at === undefined ? '' : ` in line ${text.slice(0, Number(at)).split('\n').length}`
    throw new Error(`it is not valid JSON${line}; correct it, or delete it`)
  }
  const { data, error } = savedContexts.safeParse(json)
  if (data !== undefined) return data
  throw new Error(
    error.issues.map(({ path, message }) => `${path.join('.')}: ${message}`).join('; '),
  )
}

/** @throws CommandError if there is none */
export function findContext({ contexts }: SavedContexts, name: string): SavedContext {
  const found = contexts.find(each => each.name === name)
  if (found !== undefined) return found
  const known = contexts.map(each => each.name).join(', ')
  const advice = known
    ? `there are: ${known}`
    : 'contexts are saved for each user, so run this without sudo to use your own. See "raft-nginx context --help"'
  throw failure(`there is no context ${JSON.stringify(name)}; ${advice}`)
}

/** Replaces the file atomically. The draft is also the lock, so two commands at once lose no change. */
export async function changeContexts(
  env: Env,
  change: (saved: SavedContexts) => SavedContexts,
): Promise<SavedContexts> {
  const named = contextFileOf(env)
  if (named === null)
    throw failure(
      'cannot locate the file of saved contexts: set HOME or XDG_CONFIG_HOME to an absolute path',
    )
  if (isSudoCallers(named, env))
    throw failure(
      `${named} is your own file, and sudo would make root its owner: run this without sudo`,
    )
  try {
    await mkdir(dirname(named), { recursive: true, mode: 0o700 })
    const file = await realpath(named).catch(() => named)
    const draft = await lock(`${file}.lock`)
    let changed: SavedContexts
    try {
      changed = change(readContexts(env))
      await draft.writeFile(`${JSON.stringify(changed, null, 2)}\n`)
      await draft.sync()
      await rename(`${file}.lock`, file)
    } catch (error) {
      await rm(`${file}.lock`, { force: true })
      throw error
    } finally {
      await draft.close()
    }
    await syncDirectory(dirname(file))
    return changed
  } catch (error) {
    if (error instanceof CommandError) throw error
    throw failure(`cannot write ${named}: ${messageOf(error)}`)
  }
}

/** Whether the path, or else the nearest folder above it, belongs to the user who has called `sudo -E`. */
function isSudoCallers(path: string, env: Env): boolean {
  const { SUDO_UID } = env
  const owner = parsedOrNull(() => statSync(path).uid)
  if (owner === null) return dirname(path) !== path && isSudoCallers(dirname(path), env)
  return String(owner) === SUDO_UID && owner !== process.getuid?.()
}

async function lock(path: string): Promise<FileHandle> {
  const create = (): Promise<FileHandle | null> =>
    open(path, 'wx', 0o600).catch(error =>
      codeOf(error) === 'EEXIST' ? null : Promise.reject(error),
    )
  const file = await pollUntil(create, { pollMs: 20, timeoutMs: LOCK_WAIT_MS })
  if (file !== null) return file
  throw new Error(`another command is changing it. If no other command is running, delete ${path}`)
}
