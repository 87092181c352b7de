/**
 * Validates the keys of the store in which config sync keeps nginx's files, and turns them into the
 * files of a release, the directory that the companion installs for nginx. It does no I/O, so
 * `config-sync check` and `push` use it too. With the prefix `nginx/`:
 *
 *     nginx/http.d/shop.conf      → http.d/shop.conf
 *     nginx/upstreams/app.json    → upstreams/app.conf, an `upstream` block
 *     nginx/certs/shop.key        → certs/shop.key, which only root can read
 *     nginx/etc/nginx/nginx.conf  → a host file: part of a pushed /etc/nginx
 *     nginx/excluded/nginx/a.conf → an empty file, which says that /etc/nginx/a.conf is each host's own
 */

import { createHash } from 'node:crypto'
import { basename, join } from 'node:path'
import { decodeText } from '../../../lib/os/files.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { harmlessLine } from '../../../lib/pure/harmless.ts'
import { STREAM_LINE_FILE } from '../../../nginx/sites-line.ts'
import { FOLDER_BY_READERS } from './readers.ts'
import { upstreamBlock } from './upstream.ts'

export interface ConfigKey {
  readonly key: string
  readonly value: Buffer
}

export interface ReleaseFile {
  readonly bytes: Buffer
  readonly mode: number
  /** Whether `{{dir}}` in the file is replaced by the release's directory. */
  readonly hasPlaceholders: boolean
}

/** The files by their path within the release, sorted by path. */
export type ReleaseFiles = ReadonlyMap<string, ReleaseFile>

export type ReleaseLayout =
  | { readonly kind: 'files'; readonly files: ReleaseFiles; readonly digest: string }
  /** All errors, one line each, beginning with the key. */
  | { readonly kind: 'faults'; readonly faults: readonly string[] }

export const LIMITS = {
  files: 2_000,
  fileBytes: 32 * 1024 * 1024,
  bytes: 64 * 1024 * 1024,
  /** Of the files that the keys hold whole. */
  keyBytes: 8 * 1024 * 1024,
  segments: 8,
  nameBytes: 100,
} as const
export const FILE_TOO_LARGE = `is larger than ${LIMITS.fileBytes / 2 ** 20} MiB, the limit for one file. Split it, or exclude it and copy it to each host yourself`

/** A name has no leading dot or dash, so that no file is hidden or mistaken for an option. */
const NAME = /^[A-Za-z0-9_][A-Za-z0-9._-]*$/

/**
 * The top folders of the host files, which come from a pushed /etc/nginx and are installed at their
 * original paths. `etc`, `etc-workers` and `etc-root` say who may read a file, and `links` holds
 * symbolic links.
 */
export const HOST_FOLDERS = [...Object.values(FOLDER_BY_READERS), 'links'] as const
/** The top folder of the exclusions: see ../revisions/own-files.ts. */
export const EXCLUDED_FOLDER = 'excluded'
/** Matches a host file's name: a valid top folder, then 1 to 8 parts other than `.` and `..`. */
const HOST_FILE_NAME =
  /^(?:(?:etc(?:-root|-workers)?|excluded)\/(?:nginx|letsencrypt)|links\/nginx)(?:\/(?!\.\.?(?:\/|$))[^/\p{Cc}]{1,200}){1,8}$/u
/** Matches the files that raft-nginx writes into nginx's folder. They differ between hosts. */
const GENERATED =
  /^(?:raft-(?:compiled|structure)|snippets\/raft-nginx)(?:\/|$)|(?:^|\/)(?:(?:0-|zzz-)?raft-nginx(?:-server|-sites|-streams)?|raft-structure)\.conf$/

const PUBLIC = 0o644
/** Only root can read private keys. nginx's master reads them before it starts the workers. */
const PRIVATE = 0o600

/** The file that a key becomes, or the reason why the key is invalid. */
type FileResult = { readonly path: string; readonly file: ReleaseFile } | { readonly fault: string }

/**
 * The folders that may contain keys, and how each turns a key into a file. `names` are the parts of
 * the key below the folder.
 */
const FOLDERS: Readonly<Record<string, (names: readonly string[], value: Buffer) => FileResult>> = {
  'http.d': (names, value) => configFile('http.d', names, value),
  'stream.d': (names, value) => configFile('stream.d', names, value),
  upstreams: upstreamFile,
  certs: certificateFile,
  files: (names, bytes) => ({
    path: ['files', ...names].join('/'),
    file: { bytes, mode: PUBLIC, hasPlaceholders: false },
  }),
}

/**
 * Returns the files for these keys, or all their errors.
 * @param rows keys that begin with `prefix`
 */
export function layOutRelease(rows: readonly ConfigKey[], prefix: string): ReleaseLayout {
  const faults: string[] = []
  const files = new Map<string, ReleaseFile>()
  let bytes = 0
  for (const { key, value } of rows) {
    const name = key.slice(prefix.length)
    // Consul's UI creates a folder as an empty key that ends in a slash.
    if ((name === '' || name.endsWith('/')) && value.length === 0) continue
    const placed = fileForKey(name, value)
    bytes += value.length
    if ('fault' in placed) faults.push(`${harmlessLine(key)}: ${placed.fault}`)
    else if (files.has(placed.path)) {
      faults.push(`${key}: another key already becomes the file ${placed.path}`)
    } else files.set(placed.path, placed.file)
  }

  const paths = [...files.keys()].sort()
  faults.push(...pathConflicts(paths, prefix))
  if (files.size > LIMITS.files) faults.push(`${prefix}: more than ${LIMITS.files} keys`)
  if (bytes > LIMITS.bytes) faults.push(`${prefix}: more than ${LIMITS.bytes} bytes in all`)
  if (faults.length > 0) return { kind: 'faults', faults }
  const sorted = new Map(paths.map(path => [path, files.get(path) as ReleaseFile]))
  return { kind: 'files', files: sorted, digest: digestOf(sorted) }
}

/** Tells whether a file name belongs to a pushed /etc/nginx. */
export function isHostFile(name: string): boolean {
  return HOST_FOLDERS.some(folder => name.startsWith(`${folder}/`))
}

export function isExclusion(name: string): boolean {
  return name.startsWith(`${EXCLUDED_FOLDER}/`)
}

/** Tells whether a push of /etc/nginx maintains this name, and not a push of another directory. */
export function isOfNginxFolder(name: string): boolean {
  return isHostFile(name) || isExclusion(name)
}

/** Tells whether raft-nginx writes this file itself. @param name relative to nginx's folder */
export function isGenerated(name: string): boolean {
  return GENERATED.test(name)
}

/**
 * Returns a host file's path: `etc/nginx/a.conf` → `/etc/nginx/a.conf`.
 * @param folder the folder of nginx's main file. certbot's folder is beside it
 */
export function hostPathOf(name: string, folder: string): string {
  const [, top = '', ...rest] = name.split('/')
  return join(folder, top === 'nginx' ? '.' : `../${top}`, ...rest)
}

/**
 * Places a host file in the release, as a copy that only root can read. The value of a link is its
 * target, and an empty value removes the link.
 */
function hostFile(name: string, bytes: Buffer): FileResult {
  if (!HOST_FILE_NAME.test(name))
    return {
      fault: 'must be a path of at most 8 names below etc/nginx, etc/letsencrypt or links/nginx',
    }
  // A push in the format of 1.4.0 includes the stream file. The companion does not install it.
  if (basename(name) !== STREAM_LINE_FILE && isGenerated(name.split('/').slice(2).join('/')))
    return { fault: 'is a file that raft-nginx writes on each host' }
  return { path: name, file: { bytes, mode: PRIVATE, hasPlaceholders: false } }
}

function fileForKey(path: string, value: Buffer): FileResult {
  if (value.length > LIMITS.fileBytes) return { fault: FILE_TOO_LARGE }
  if (isOfNginxFolder(path)) return hostFile(path, value)
  const names = path.split('/')
  const invalid = names.find(name => !NAME.test(name) || name.length > LIMITS.nameBytes)
  if (invalid !== undefined) {
    return {
      fault: `invalid name ${JSON.stringify(invalid)}: each part between slashes must have 1 to ${LIMITS.nameBytes} characters of A-Z a-z 0-9 . _ - and must not begin with . or -`,
    }
  }
  if (names.length > LIMITS.segments) {
    return {
      fault: `has ${names.length} parts between slashes; at most ${LIMITS.segments} are allowed`,
    }
  }
  const [folder = '', ...rest] = names
  const toFile = Object.hasOwn(FOLDERS, folder) ? FOLDERS[folder] : undefined
  if (toFile === undefined || rest.length === 0) {
    return { fault: `is in none of the folders ${Object.keys(FOLDERS).join(', ')}` }
  }
  if (folder !== 'files' && rest.length > 1) {
    return { fault: `${folder} must not contain folders` }
  }
  return toFile(rest, value)
}

function configFile(folder: string, [name = '']: readonly string[], value: Buffer): FileResult {
  if (!name.endsWith('.conf')) return { fault: `names in ${folder} must end in .conf` }
  const text = plainText(value)
  if ('fault' in text) return text
  const file = { bytes: text.bytes, mode: PUBLIC, hasPlaceholders: true }
  return { path: `${folder}/${name}`, file }
}

function upstreamFile([given = '']: readonly string[], value: Buffer): FileResult {
  const name = given.replace(/\.json$/, '')
  const text = plainText(value)
  if ('fault' in text) return text
  const block = upstreamBlock(name, text.bytes.toString())
  if ('fault' in block) return block
  const file = { bytes: Buffer.from(block.text), mode: PUBLIC, hasPlaceholders: false }
  return { path: `upstreams/${name}.conf`, file }
}

function certificateFile([name = '']: readonly string[], value: Buffer): FileResult {
  const path = `certs/${name}`
  const text = plainText(value)
  if ('fault' in text || !text.bytes.includes('-----BEGIN ')) {
    return { fault: 'must be in PEM format' }
  }
  const { bytes } = text
  const hasPrivateKey = bytes.includes('PRIVATE KEY-----')
  if (name.endsWith('.key')) return { path, file: { bytes, mode: PRIVATE, hasPlaceholders: false } }
  if (!name.endsWith('.pem')) return { fault: 'names in certs must end in .pem or .key' }
  if (hasPrivateKey) {
    return { fault: 'contains a private key; put it into a separate key that ends in .key' }
  }
  return { path, file: { bytes, mode: PUBLIC, hasPlaceholders: false } }
}

/** Finds keys such as `files/a` and `files/a/b`: `a` cannot be both a file and a folder. */
function pathConflicts(paths: readonly string[], prefix: string): string[] {
  const known = new Set(paths)
  return paths.flatMap(path => {
    // Two keys that differ only in the top folder, such as `etc/nginx/a` and `links/nginx/a`, would
    // be installed at the same path.
    const twins = isHostFile(path) ? HOST_FOLDERS.map(top => path.replace(/^[^/]+/, top)) : []
    const twin = twins.find(other => other < path && known.has(other))
    if (twin !== undefined) return [`${prefix}${path}: ${prefix}${twin} has the same path`]

    const names = path.split('/')
    const parents = names.map((_, depth) => names.slice(0, depth).join('/'))
    const file = parents.find(parent => known.has(parent))
    return file === undefined ? [] : [`${prefix}${path}: ${prefix}${file} is a file, not a folder`]
  })
}

/**
 * Converts the text to UTF-8 without a byte order mark. nginx reads no other encoding, and mistakes
 * the mark for a directive.
 */
function plainText(value: Buffer): { readonly bytes: Buffer } | { readonly fault: string } {
  try {
    const bytes = Buffer.from(decodeText(value))
    return bytes.includes(0) ? { fault: 'must be text, and contains a NUL character' } : { bytes }
  } catch (error) {
    return { fault: messageOf(error) }
  }
}

/**
 * Hashes the path, mode and content of all files. The files are sorted by path, so the order of the keys does not
 * affect the digest.
 */
export function digestOf(files: ReleaseFiles): string {
  const hash = createHash('sha256')
  for (const [path, { bytes, mode }] of files) {
    hash.update(`${path}\0${mode}\0${bytes.length}\0`).update(bytes)
  }
  return hash.digest('hex')
}
