/** The npm packages that are shipped with the program, and their licences. */

import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { PACKAGE_ROOT } from '../../agent/src/lib/os/package-files.ts'

/** Packages with compiled code, which cannot be bundled. */
export const DRIVERS = ['better-sqlite3', 'classic-level'] as const

interface Manifest {
  readonly name: string
  readonly version: string
  readonly license: string
}

/** The folders of the packages that contain these files. All paths are relative to the checkout. */
export function packagesOfFiles(files: readonly string[]): string[] {
  const folders = files.flatMap(file => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(file) ?? [])
  return [...new Set(folders)].sort()
}

/** Name, version, licence and notices of each package. */
export function licencesOf(folders: readonly string[]): string {
  return folders.map(folder => licenceOf(join(PACKAGE_ROOT, folder))).join('\n')
}

function licenceOf(folder: string): string {
  const read = (file: string): string => readFileSync(join(folder, file), 'utf8').trim()
  const { name, version, license } = JSON.parse(read('package.json')) as Manifest
  const texts = readdirSync(folder).filter(file => /^(?:licen[cs]e|notice|copyright)/i.test(file))
  return `${[`==== ${name} ${version} (${license})`, ...texts.map(read)].join('\n\n')}\n`
}
