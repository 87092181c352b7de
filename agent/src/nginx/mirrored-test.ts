/**
 * Tests nginx's whole configuration as if a link beside its main file led to another directory. nginx resolves relative
 * names in the directory of its main file. So the test runs in a mirror of that directory, in which everything is linked
 * to the original, except that one name.
 */

import { existsSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import { withoutPastedHeadings } from './config/dump.ts'
import {
  mirrorDirectory,
  type NginxOutput,
  type NginxPaths,
  runNginxAsync,
} from './nginx-binary.ts'
import { SEVERE } from './reload-errors.ts'

export interface LinkPaths extends NginxPaths {
  /** name of the link, in the directory of the main file, which includes it by this name */
  readonly linkName: string
  /** directory for temporary files */
  readonly workDirectory: string
}

export interface MirroredTest {
  /** where the link leads */
  readonly directory: string
  /** `-T` also prints each file that nginx has read */
  readonly flag: '-t' | '-T'
  /** Texts that nginx reads in place of files, by their paths relative to the main file's directory. */
  readonly replaced?: ReadonlyMap<string, string | Uint8Array>
}

/** Long, because nginx looks up host names while it tests, and each one that is not found takes a while. */
const TEST_MS = 60_000

/** The output names the original files. `isIncluded` needs `-T`: whether nginx has read a file through the link. */
export async function testMirrored(
  paths: LinkPaths,
  { directory, flag, replaced = new Map() }: MirroredTest,
): Promise<NginxOutput & { readonly isIncluded: boolean }> {
  const { mainFile, linkName, workDirectory } = paths
  const mirror = mirrorIn(workDirectory)
  const original = dirname(mainFile)
  const mirroredMain = join(mirror, basename(mainFile))
  rmSync(mirror, { recursive: true, force: true })
  try {
    mkdirSync(mirror, { recursive: true })
    symlinkSync(directory, join(mirror, linkName))
    for (const [name, text] of replaced) {
      mkdirSync(dirname(join(mirror, name)), { recursive: true })
      // It may be a private key.
      writeFileSync(join(mirror, name), text, { mode: 0o600 })
    }
    const folders = new Set(['.', ...[...replaced.keys()].flatMap(foldersAbove)])
    for (const folder of [...folders].filter(each => existsSync(join(original, each))))
      mirrorDirectory(join(original, folder), join(mirror, folder), name => name === linkName)
    const { ok, stdout, stderr } = await testInPlace({ ...paths, mainFile: mirroredMain }, flag)
    const restored = (text: string) => text.replaceAll(`${mirror}/`, () => `${original}/`)
    const isIncluded = stdout.includes(`# configuration file ${mirror}/${linkName}/`)
    return { ok, stdout: restored(stdout), stderr: restored(stderr), isIncluded }
  } finally {
    rmSync(mirror, { recursive: true, force: true })
  }
}

export function mirrorIn(workDirectory: string): string {
  return join(workDirectory, 'check')
}

/** `a/b/c.conf` → `a/b`, `a` */
function foldersAbove(name: string): string[] {
  const folder = dirname(name)
  return folder === '.' ? [] : [folder, ...foldersAbove(folder)]
}

/** Tests the configuration as it is. */
export async function testInPlace(
  { binary, mainFile, prefix }: NginxPaths,
  flag: MirroredTest['flag'],
  timeoutMs: number = TEST_MS,
): Promise<NginxOutput> {
  const prefixArgs = prefix === null ? [] : ['-p', prefix]
  const output = await runNginxAsync(binary, [flag, ...prefixArgs, '-c', mainFile], timeoutMs)
  const textOf = (path: string) => parsedOrNull(() => readFileSync(path, 'utf8'))
  return { ...output, stdout: withoutPastedHeadings(output.stdout, textOf) }
}

/** Why nginx has refused a configuration. */
export function refusalOf({ stderr }: NginxOutput): string {
  return linesMatching(stderr, SEVERE) ?? stderr
}

/** Returns the matching lines without nginx's name; null: there are none. */
export function linesMatching(text: string, pattern: RegExp): string | null {
  const lines = text.split('\n').filter(line => pattern.test(line))
  return lines.length === 0 ? null : lines.map(line => line.replace(/^nginx: /, '')).join('\n')
}
