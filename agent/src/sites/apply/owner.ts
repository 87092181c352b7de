/**
 * Identifies a file for `raft-nginx apply` as the owner of the rules that it writes. A file removes
 * only the rules that it owns. Two teams may each have a `sites.yaml`, so the base name is not
 * enough: a file is known by its `name:`, or else by its place, which is `HOST:PATH`.
 */
import { hash } from 'node:crypto'
import { realpathSync, statSync } from 'node:fs'
import { hostname } from 'node:os'

export interface Owner {
  /** The file's name. It is null for standard input without a name, which owns nothing. */
  readonly name: string | null
  /**
   * The file's host and path. It is kept even if the file has a name, so that a file still owns the
   * rules that it wrote before it got its `name:`.
   */
  readonly place: string | null
}

const PLACE_CHARS_MAX = 280

/**
 * @param file the path of the file, or `-` for standard input
 * @param name the file's `name:` or `--name`, if it has one
 */
export function identifyOwner(file: string, name: string | null): Owner {
  const place = hostAndPath(file)
  return { name: name ?? place, place }
}

/** Returns true if `file`, the owner that a rule has recorded in `applied.file`, is this owner. */
export function isSameOwner({ name, place }: Owner, file: string | undefined): boolean {
  return file === name || file === place
}

/** Returns `HOST:PATH` of a file, or null for a pipe. */
function hostAndPath(file: string): string | null {
  if (file === '-' || /^\/(?:dev\/(?:stdin$|fd\/)|proc\/)/.test(file) || !statSync(file).isFile())
    return null
  const place = `${hostname()}:${realpathSync(file)}`.replace(/\p{Cc}/gu, '?')
  if (place.length <= PLACE_CHARS_MAX) return place

  // Shorten a long path to a hash followed by the path's end. If the cut splits a UTF-16 surrogate
  // pair, drop the remaining half.
  return `${hash('sha256', place).slice(0, 16)}…${place.slice(-PLACE_CHARS_MAX).replace(/^\p{Cs}/u, '')}`
}
