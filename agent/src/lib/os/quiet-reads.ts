/** Reads for which a missing or unreadable file is the same as an empty one, such as those of /proc. */
import { readdirSync, readFileSync } from 'node:fs'
import { parsedOrNull } from '../pure/parsed-or-null.ts'

export function readOrEmpty(path: string): string {
  return parsedOrNull(() => readFileSync(path, 'utf8')) ?? ''
}

export function namesInFolder(folder: string): string[] {
  return parsedOrNull(() => readdirSync(folder)) ?? []
}
